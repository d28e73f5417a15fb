"""Drives every write command, and looks for memory beyond the bound and for work that grows faster than its job.

Each family of sweep_cases.py runs at one and at ten times a size, pipelined and not, on Valkey and on a cluster whose
third node is down. Then the leader is killed and restarted, and the third node catches up. Pipelined runs keep their
whole log, so all of it is replayed; the others take snapshots often. The exit status is 1 if anything is found.
"""

import argparse
import itertools
import re
import resource
import socket
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from bounded import MB, Node, Options, ask, cluster, encode, wait_for
from compare_programs import find
from sweep_cases import FAMILIES, NOT_SWEPT, Family, Kind

MAXMEMORY = 100 * MB
MAXMEMORY_CLIENTS = 256 * MB
MEMORY_CAP = 3 << 30
BULK = 1000
# Ten times the job may take this many times the processor time: cache misses and tree depth grow too.
GROWTH_MAX = 30
# Shorter times are mostly the idle node's.
SECONDS_MIN = 0.02
LIBRARY = b"#!lua name=sweep\nredis.register_function('one', function() return 1 end)"
# Valkey lacks some commands, such as those of JSON.
UNKNOWN = ("ERR unknown command", "ERR Unknown command called from script")
PONG = b"+PONG\r\n"


@dataclass
class Cost:
    peak_bytes: int
    seconds: float
    met_limit: bool = False
    error: str = ""
    # The replies of the longest pipeline.
    reply_bytes: int = 0

    def cells(self) -> str:
        return f"{self.peak_bytes // MB}{' (OOM)' * self.met_limit} | {self.seconds * 1000:.0f}"


def bound_bytes(value_bytes: int, reply_bytes: int = 0) -> int:
    """The documented bound. The replies to a pipeline of writes stay unread until all its writes are applied."""
    return int(1.15 * MAXMEMORY) + 100 * MB + 4 * value_bytes + min(reply_bytes, MAXMEMORY_CLIENTS)


def value_bytes(node: Node) -> int:
    return int(ask(node.port, "memory", "usage", "k").strip() or 0)


def repetitions(kind: Kind, size: int) -> int:
    return {"small": size // 200, "bulk": size // BULK, "amplifying": 12}[kind]


def expand(template: str, kind: Kind, size: int, blobs: dict[bytes, bytes]) -> list[bytes]:
    """The encoded requests of each repetition."""

    def fill(text: str, number: int) -> str:
        scattered = number * 7919 % size + 1
        return text.format(i=number, j=number, r=scattered, d=scattered * 511, n=size, end=64 * size, bits=512 * size)

    def request(line: str, number: int) -> bytes:
        copies = range((number - 1) * BULK + 1, number * BULK + 1)
        line = re.sub(r"(?<= )\[(.*?)\]", lambda part: " ".join(fill(part[1], copy) for copy in copies), line)
        return encode(*(blobs.get(word) or word.replace(b"~", b" ") for word in fill(line, number).encode().split()))

    numbers = range(1, repetitions(kind, size) + 1)
    return [b"".join(request(line, number) for line in template.split(";")) for number in numbers]


def send(port: int, pipelines: list[bytes]) -> tuple[list[str], int]:
    """Sends each pipeline when the one before is answered. Returns the error replies, and the longest answer's size."""
    errors: list[str] = []
    longest = 0
    with socket.create_connection(("127.0.0.1", port), timeout=600) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for pipeline in pipelines:
            sender = threading.Thread(target=connection.sendall, args=(pipeline + encode(b"PING"),))
            sender.start()
            replies = bytearray(b"\n")
            while not replies.endswith(PONG):
                if not (more := connection.recv(MB)):
                    return [*errors, "the connection was closed"], longest
                replies += more
            sender.join()
            errors += (error.decode() for error in re.findall(rb"\n-([A-Z]{3,} [ -~]*)\r", replies))
            longest = max(longest, len(replies))
    return errors, longest


def fetch(port: int, *words: bytes) -> bytes:
    """A bulk reply; empty for a null."""
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection, connection.makefile("rb") as replies:
        connection.sendall(encode(*words))
        return replies.read(max(0, int(replies.readline()[1:])))


def processor_seconds(node: Node) -> float:
    # The id of a process's clock, as clock_getcpuclockid(3) computes it on Linux.
    return time.clock_gettime(~node.process.pid << 3 | 2)


def cap(node: Node) -> None:
    resource.prlimit(node.process.pid, resource.RLIMIT_DATA, (MEMORY_CAP, MEMORY_CAP))


def measure(nodes: list[Node], requests: list[bytes], is_pipelined: bool) -> Cost:
    """The first node takes the requests and is timed. The peak is the highest of all."""
    for node in nodes:
        with open(f"/proc/{node.process.pid}/clear_refs", "w") as peak:
            peak.write("5")
    before = processor_seconds(nodes[0])
    errors, reply_bytes = send(nodes[0].port, [b"".join(requests)] if is_pipelined else requests)
    refused = [error for error in errors if error.startswith(("OOM", "EXECABORT"))]
    return Cost(
        peak_bytes=max(node.status("VmHWM:") for node in nodes),
        seconds=processor_seconds(nodes[0]) - before,
        met_limit=bool(refused),
        error=next((error for error in errors if error not in refused), ""),
        reply_bytes=reply_bytes if is_pipelined else 0,
    )


def recover(node: Node, other: Node) -> Cost:
    """Starts the node, and waits until it has the other node's data."""
    node.start()
    cap(node)
    applied = other.groups("applied")
    wait_for(lambda: node.process.poll() is not None or node.groups("applied") >= applied, 600)
    if node.process.poll() is not None:
        return Cost(0, 0, error="the node has ended")
    peak_bytes, seconds = node.status("VmHWM:"), processor_seconds(node)
    is_equal = wait_for(lambda: ask(node.port, "debug", "digest") == ask(other.port, "debug", "digest"), 30)
    return Cost(peak_bytes, seconds, error="" if is_equal else "the replicas differ")


@contextmanager
def valkey(binary: str, port: int) -> Iterator[Node]:
    with tempfile.TemporaryDirectory(prefix="kvorum-sweep-") as directory:
        flags = ["--bind", "127.0.0.1", "--port", str(port), "--save", "", "--maxmemory", str(MAXMEMORY)]
        node = Node([binary, *flags, "--dir", directory], port, f"{directory}/log")
        try:
            wait_for(lambda: "PONG" in ask(port, "ping"), 30)
            yield node
        finally:
            node.kill()


class Sweep:
    def __init__(self, options: Options, valkey_server: str, pattern: str) -> None:
        self.options, self.valkey_server, self.pattern = options, valkey_server, pattern
        self.at_first_size: dict[str, Cost] = {}
        self.findings: list[str] = []

    def run(self, name: str, family: Family, size: int, is_pipelined: bool) -> None:
        loads = [(kind, template) for kind, template in family.loads() if re.search(self.pattern, f"{name} {template}")]
        if not loads:
            return
        flags = ["--cluster-enabled", "no", "--maxmemory", str(MAXMEMORY), "--appendfsync", "everysec"]
        flags += ["--threads", "2", "--log-bytes-max", "64gb" if is_pipelined else "32mb"]
        label = f"{name} | {'yes' if is_pipelined else 'no'}"
        with cluster(self.options, 3, flags, False) as nodes, valkey(self.valkey_server, nodes[2].port + 1) as peer:
            leader, follower, absent = sorted(nodes, key=lambda node: "role=leader" not in ask(node.port, "info"))
            absent.kill()
            cap(leader)
            cap(follower)
            blobs = {b"VALUE": b"v" * 32, b"BLOCK": b"b" * 64_000, b"LIBRARY": LIBRARY}
            fill = encode(b"FLUSHALL", b"SYNC") + b"".join(expand(family.setup, "bulk", size, blobs))
            for node in (leader, peer):
                send(node.port, [fill, encode(b"FUNCTION", b"LOAD", LIBRARY)])
            # Valkey has no JSON documents or Bloom filters to dump.
            payload = fetch(peer.port, b"DUMP", b"k") or fetch(leader.port, b"DUMP", b"k")
            blobs |= {b"PAYLOAD": payload, b"LIBRARIES": fetch(peer.port, b"FUNCTION", b"DUMP")}
            first_bytes = largest_bytes = value_bytes(leader)
            for kind, template in loads:
                requests, term = expand(template, kind, size, blobs), leader.groups("term")
                for node in (leader, peer):
                    errors, _ = send(node.port, [fill, encode(b"FUNCTION", b"FLUSH")])
                    if errors and (node is leader or not errors[0].startswith(UNKNOWN)):
                        sys.exit(f"sweep: cannot set up {name}: {errors[0]}")
                own, peers = (measure(group, requests, is_pipelined) for group in ([leader, follower], [peer]))
                own.error = own.error or ("" if leader.groups("term") == term else "an election")
                grown_bytes = max(first_bytes, value_bytes(leader))
                self.report(f"{label} | `{template}`", size, bound_bytes(grown_bytes, own.reply_bytes), own, peers)
                largest_bytes = max(largest_bytes, grown_bytes)
            bound = bound_bytes(largest_bytes)
            leader.kill()
            self.report(f"{label} | restart", size, bound, recover(leader, follower), None)
            self.report(f"{label} | catching up", size, bound, recover(absent, follower), None)

    def report(self, label: str, size: int, bound: int, own: Cost, peer: Cost | None) -> None:
        growth = own.seconds / max(self.at_first_size.setdefault(label, own).seconds, SECONDS_MIN)
        found = [own.error] if own.error else []
        found += [f"above {bound // MB} MB"] * (own.peak_bytes > bound)
        found += [f"{growth:.0f} times the time"] * (peer is not None and growth > GROWTH_MAX)
        # Valkey refuses the commands that only Redis has.
        peer_cells = peer.cells() if peer and not peer.error else "|"
        row = f"| {label} | {size} | {own.cells()} | {peer_cells} | {', '.join(found)} |"
        print(row, flush=True)
        self.findings += [row] * bool(found)


def writes_without_a_load(options: Options) -> set[str]:
    with cluster(options, 1, []) as nodes:
        writes = set(ask(nodes[0].port, "acl", "cat", "write").split())
    if not writes:
        sys.exit("sweep: the node has named no writes")
    templates = (template for family in FAMILIES.values() for _, template in family.loads())
    requests = [line.lower().split() for template in templates for line in template.split(";")]
    return writes - NOT_SWEPT - {"|".join(words[:count]) for words in requests for count in (1, 2)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kvorum", default="target/release/kvorum", metavar="BINARY")
    parser.add_argument("--valkey-server", metavar="BINARY", help="[the one on PATH]")
    parser.add_argument("--port", type=int, default=7601, help="the first of 24 ports [7601]")
    parser.add_argument("--size", type=int, default=25_000, help="the smaller size, in whole thousands [25000]")
    parser.add_argument("--only", default="", metavar="REGEX", help="runs the loads whose family and template match")
    parser.add_argument("--check", action="store_true", help="only checks that every write has a load")
    given = parser.parse_args()
    if given.size <= 0 or given.size % BULK:
        parser.error("--size takes whole thousands")
    options = Options(given.kvorum, given.port, MAXMEMORY, "noeviction", 1, [])
    if missing := writes_without_a_load(options):
        sys.exit(f"sweep: sweep_cases.py has no load for {', '.join(sorted(missing))}")
    if given.check:
        return
    sweep = Sweep(options, find("valkey-server", given.valkey_server).path, given.only)
    print("| Family | Pipelined | Load | Size | Peak MB | CPU ms | Valkey's MB | Valkey's ms | Finding |")
    print("|---|---|---|--:|--:|--:|--:|--:|---|")
    for (name, family), is_pipelined, times in itertools.product(FAMILIES.items(), (True, False), (1, 10)):
        sweep.run(name, family, given.size * times, is_pipelined)
    print(f"\nFindings: {len(sweep.findings)}", *sweep.findings, sep="\n")
    sys.exit(bool(sweep.findings))


if __name__ == "__main__":
    main()
