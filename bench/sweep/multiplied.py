"""The loads of bench/sweep/multiples. Their requests are written as in cases.py."""

import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass

from harness.client import LOOPBACK, ask, cli, connect, encode, info
from harness.nodes import Launcher, Node, wait_on, wait_until_ready
from harness.standby import catch_up, url_of

from sweep.probes import settle

# Each push of a load has this byte once, in a message or a key.
MARK = b"^"
BLOBS = {b"PAGE": MARK + b"p" * 899, b"BLOCK": MARK + b"b" * 49_999}
# Leaves time to give all keys their expiry.
EXPIRY_DELAY_SECONDS_PER_KEY = 1e-5
WAIT_SECONDS_MAX = 300
# Background work begins at a later tick. A node counts as idle after so long, although it still answers the probe.
IDLE_SECONDS = 0.3
IDLE_SHARE_MAX = 0.15


@dataclass
class Site:
    """Three nodes, of which the first leads, with the keys k1 to k`size`."""

    launch: Launcher
    kvorum: str
    nodes: list[Node]
    flags: list[str]
    size: int

    def say(self, line: str) -> list[str]:
        """Sends the requests, and returns the error replies."""
        with connect(self.nodes[0].port) as connection:
            connection.settimeout(WAIT_SECONDS_MAX)
            for request in [*line.format(n=self.size).split(";"), "ECHO end"]:
                connection.sendall(encode(*(word.replace(b"~", b" ") for word in request.encode().split())))
            with connection.makefile("rb") as replies:
                lines = iter(replies.readline, b"end\r\n")
                return [line.decode().strip("-\r\n") for line in map(require, lines) if line.startswith(b"-")]

    def wait(self, what: str, condition: Callable[[], bool]) -> list[str]:
        wait_on(self.nodes, condition, what, WAIT_SECONDS_MAX)
        return []

    def settle(self) -> None:
        for node in self.nodes:
            settle(node, IDLE_SECONDS, IDLE_SHARE_MAX)

    def wait_until_empty(self) -> list[str]:
        return self.wait("lose all keys", lambda: self.key_count() == "0")

    def key_count(self) -> str:
        return cli(self.nodes[0].port, "dbsize").strip()


def require(line: bytes) -> bytes:
    if not line:
        raise ConnectionResetError("the connection was closed")
    return line


@dataclass(frozen=True)
class OverKeys:
    # Returns the error replies. It may leave work in the background.
    run: Callable[[Site], list[str]]
    is_in_memory: bool = False
    replaces_groups: bool = False


def saying(line: str) -> OverKeys:
    return OverKeys(lambda site: site.say(line))


def expire(site: Site) -> list[str]:
    at_ms = int((time.time() + site.size * EXPIRY_DELAY_SECONDS_PER_KEY) * 1000)
    script = f"for~key=ARGV[1]+1,ARGV[1]+1000~do~redis.call('PEXPIREAT','k'..key,{at_ms})~end"
    errors = site.say(";".join(f"EVAL {script} 0 {first}" for first in range(0, site.size, 1000)))
    return errors + site.wait_until_empty()


def evict(site: Site) -> list[str]:
    tenth = int(info(site.nodes[0].port)["used_memory_dataset"]) // 10
    errors = site.say(f"CONFIG SET maxmemory-policy allkeys-lru maxmemory {tenth}")
    site.wait("evict", lambda: int(site.key_count()) < site.size // 3)
    return errors + site.say("CONFIG SET maxmemory-policy noeviction maxmemory 0")


def recount(site: Site) -> list[str]:
    errors = site.say("CONFIG SET evict-only k1")
    site.settle()
    return errors + [reply for reply in [ask(site.nodes[0].port, "CONFIG SET evict-only", "")] if reply != "OK"]


def index(site: Site) -> list[str]:
    errors = site.say("FT.CREATE all SCHEMA field TAG")
    site.wait("scan the keys", lambda: "\nindexing\n0\n" in cli(site.nodes[0].port, "ft.info", "all"))
    return errors + site.say("FT.DROPINDEX all")


def snapshot(site: Site) -> list[str]:
    errors = site.say("SET k1 1; BGREWRITEAOF")
    return errors + site.wait("take a snapshot", lambda: info(site.nodes[0].port)["aof_rewrite_in_progress"] == "0")


def back_up(site: Site) -> list[str]:
    command = [site.kvorum, "backup", "-", "--node", f"{LOOPBACK}:{site.nodes[0].port}"]
    ended = subprocess.run(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
    return [ended.stderr] * (ended.returncode != 0)


def copy_to_standby(site: Site) -> list[str]:
    flags = [*site.flags, "--standby-of", url_of(node.port for node in site.nodes)]
    standby = site.launch.kvorum(site.kvorum, max(node.port for node in site.nodes) + 2, 1, flags)[0]
    catch_up(standby)
    standby.kill()
    return []


def restart(site: Site, nodes: list[Node]) -> None:
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start()
    wait_until_ready(site.nodes, WAIT_SECONDS_MAX)


def refill(site: Site) -> list[str]:
    restart(site, site.nodes[2:])
    return site.wait("refill a replica", lambda: cli(site.nodes[0].port, "wait", "2", "1000").strip() == "2")


def reset(site: Site) -> list[str]:
    """Two replicas lose their memory, so the cluster resets the group and drops the third replica."""
    restart(site, site.nodes[1:])
    site.wait_until_empty()
    return site.wait("take writes", lambda: ask(site.nodes[0].port, "SET k1 1") == "OK")


OVER_KEYS = {
    **{
        line: saying(line)
        for line in [
            "KEYS *none*",
            "SCAN 0 MATCH none COUNT {n}",
            "DBSIZE; RANDOMKEY; INFO everything; MEMORY STATS; MEMORY DOCTOR",
            "DEBUG DIGEST",
            "CLUSTER KVORUM PREFIXES",
            "MEMORY PURGE",
            "SWAPDB 0 1; SWAPDB 0 1",
            "FLUSHALL ASYNC",
            "FLUSHALL SYNC; SWAPDB 0 1; FLUSHALL",
            "FLUSHDB",
            "MULTI; FLUSHALL; EXEC",
            "EVAL return~redis.call('FLUSHDB') 0",
        ]
    },
    "a recount of the cache's keys": OverKeys(recount),
    "an index's first scan": OverKeys(index),
    "a snapshot": OverKeys(snapshot),
    "a backup": OverKeys(back_up),
    "a standby's copy": OverKeys(copy_to_standby),
    "the expiry of all keys": OverKeys(expire),
    "the eviction of most keys": OverKeys(evict),
    "the refill of a replica": OverKeys(refill, is_in_memory=True),
    "a reset, which drops a replica": OverKeys(reset, is_in_memory=True, replaces_groups=True),
}


@dataclass(frozen=True)
class Pushes:
    # What each client sends first. CLIENT_NUMBER stands for its number.
    listen: str
    # Another client's requests, which push each client `mark_count` marks.
    requests: str
    mark_count: int
    setup: str = ""
    # Replaces MARK.
    mark: bytes = b""


KEYS = "MSET [^{j} 1]"
TRACKING = "HELLO 3; CLIENT TRACKING ON"
PUBLISHING = "for~_=1,1000~do~redis.call('PUBLISH','news',ARGV[1])~end"
PUSHES = {
    "messages": Pushes("SUBSCRIBE news", "PING; * PUBLISH news PAGE", 1000),
    "large messages": Pushes("SUBSCRIBE news", ";".join(["PUBLISH news BLOCK"] * 20), 20),
    "shard messages": Pushes("SSUBSCRIBE news", "PING; * SPUBLISH news PAGE", 1000),
    "a script's messages": Pushes("SUBSCRIBE news", f"EVAL {PUBLISHING} 0 PAGE", 1000),
    "messages for one pattern": Pushes("PSUBSCRIBE new*", "PING; * PUBLISH news PAGE", 1000),
    "messages for a pattern each": Pushes("PSUBSCRIBE n[eCLIENT_NUMBER]ws", ";".join(["PUBLISH news PAGE"] * 200), 200),
    "one command's notifications": Pushes("SUBSCRIBE __keyevent@0__:del", "DEL [^{j}]", 1000, KEYS),
    "expiries": Pushes("SUBSCRIBE __keyevent@0__:expired", "PING; * SET ^{j} 1 PX 500", 1000),
    "invalidations of keys that were read": Pushes(f"{TRACKING}; EXISTS [^{{j}}]", KEYS, 1000, KEYS),
    "broadcast invalidations": Pushes(f"{TRACKING} BCAST", "PING; * SET ^{j} 1", 1000),
    "the invalidation of a flush": Pushes(f"{TRACKING}; EXISTS [^{{j}}]", "FLUSHALL", 1, KEYS, b"_\r\n"),
    "MONITOR": Pushes("MONITOR", "PING; * SET k PAGE", 1000),
}
