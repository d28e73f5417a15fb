"""Drives every write command, and looks for memory beyond the limit and for work that grows faster than its job.

Each family of cases.py runs at one and at ten times a size, pipelined and not, on Valkey and on a cluster whose
third node is down. Then the leader is killed and restarted, and the third node catches up. Pipelined runs keep their
whole log, so all of it is replayed; the others take snapshots often. The exit status is 1 if a load fails by
the rule in rule.py, causes an election, or leaves replicas that differ.
"""

import argparse
import itertools
import re
import resource
import socket
import sys
import threading
from dataclasses import dataclass, field

from harness.client import ask, cli, connect, encode, info
from harness.nodes import MB, Launcher, Node, cluster, launcher, pause_rebalance, wait_for, wait_on
from harness.options import make_parser
from harness.programs import find
from harness.standby import becomes_equal, catch_up, url_of

from sweep.cases import FAMILIES, NOT_SWEPT, SCRIPTS, Family, Kind
from sweep.rule import judge_charge, judge_deaths, judge_errors, judge_growth, judge_stretch

MEMORY_LIMIT = 215 * MB
# Valkey has no other limit, so both servers get this one for their data.
MAXMEMORY = 100 * MB
# Protects the machine from a node that ignores its limit.
MEMORY_CAP = 3 << 30
# Spilling leaves room on the disk for twice this much log, which the groups share.
SPILLING_LOG_BYTES = 8 << 30
SPILLING = ["--spill-max", "4gb"]
SPREAD_GROUPS = 3
SPREAD = ["--spread", "cache:", "--groups", str(SPREAD_GROUPS)]
REFUSED_WITH_SPREAD = ("SWAPDB", "MULTI; KEYS *", "call('KEYS','*')")
# This many blocks push the keys to the spill disk at the smaller size too, so that both sizes do the same kind of job.
BALLAST = 3000
BULK = 1000
LIBRARY = b"#!lua name=sweep\nredis.register_function('one', function() return 1 end)"
# Valkey lacks some commands, such as those of JSON.
UNKNOWN = ("ERR unknown command", "ERR Unknown command called from script")
PONG = b"+PONG\r\n"


@dataclass
class Cost:
    peak_bytes: int
    seconds: float
    errors: list[str] = field(default_factory=list)
    # In seconds, with its command.
    stretch: tuple[float, str] = (0, "")

    def cells(self) -> str:
        is_refused = bool(self.errors) and not judge_errors(self.errors)
        return f"{self.peak_bytes // MB}{' (refused)' * is_refused} | {self.seconds * 1000:.0f}"


def is_chosen(options: argparse.Namespace, family: str, load: str) -> bool:
    is_refused = any(part in load for part in REFUSED_WITH_SPREAD) if options.spread else family == "split"
    return not is_refused and bool(re.search(options.only, f"{family} {load}"))


def spilling_log(options: argparse.Namespace) -> str:
    return str(SPILLING_LOG_BYTES // (SPREAD_GROUPS if options.spread else 1))


def repetitions(kind: Kind, size: int) -> int:
    return {"small": size // 200, "bulk": size // BULK, "amplifying": 12, "removing": 1, "pair": 2}[kind]


def ballast(family: Family) -> bytes:
    return b"".join(encode(b"SET", b"%d" % key, b"b" * 64_000) for key in range(BALLAST * family.spills))


def expand(template: str, kind: Kind, size: int, blobs: dict[bytes, bytes]) -> list[bytes]:
    """The encoded requests of each repetition."""

    def fill(text: str, number: int) -> str:
        scattered = number * 7919 % size + 1
        sizes = {"n": size, "tenth": size // 10, "end": 64 * size, "bits": 512 * size}
        return text.format(i=number, j=number, r=scattered, d=scattered * 511, **sizes)

    def request(line: str, number: int) -> bytes:
        copies = range((number - 1) * BULK + 1, number * BULK + 1)
        many = range(1, size // 10 + 1)
        if line.startswith(" * "):
            return b"".join(request(line[2:], copy) for copy in many)
        line = re.sub(r"(?<= )\[\[(.*?)\]\]", lambda part: " ".join(fill(part[1], copy) for copy in many), line)
        line = re.sub(r"(?<= )\[(.*?)\]", lambda part: " ".join(fill(part[1], copy) for copy in copies), line)
        return encode(*(blobs.get(word) or word.replace(b"~", b" ") for word in fill(line, number).encode().split()))

    numbers = range(1, repetitions(kind, size) + 1)
    return [b"".join(request(line, number) for line in template.split(";")) for number in numbers]


def send(port: int, pipelines: list[bytes]) -> list[str]:
    """Sends each pipeline when the one before is answered. Returns the error replies."""
    errors: list[str] = []
    with socket.create_connection(("127.0.0.1", port), timeout=600) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for pipeline in pipelines:
            sender = threading.Thread(target=connection.sendall, args=(pipeline + encode(b"PING"),))
            sender.start()
            replies = bytearray(b"\n")
            while not replies.endswith(PONG):
                if not (more := connection.recv(MB)):
                    return [*errors, "the connection was closed"]
                replies += more
            sender.join()
            errors += (error.decode() for error in re.findall(rb"\n-([A-Z]{3,} [ -~]*)\r", replies))
    return errors


def fetch(port: int, *words: bytes) -> bytes:
    """A bulk reply; empty for a null."""
    with connect(port) as connection, connection.makefile("rb") as replies:
        connection.sendall(encode(*words))
        return replies.read(max(0, int(replies.readline()[1:])))


def cap(node: Node) -> None:
    resource.prlimit(node.process.pid, resource.RLIMIT_DATA, (MEMORY_CAP, MEMORY_CAP))


def longest_stretch(node: Node) -> tuple[float, str]:
    """In seconds, with its command. Valkey has none."""
    stats = info(node.port, "stats")
    return int(stats.get("worker_stretch_max_usec", 0)) / 1e6, stats.get("worker_stretch_command", "")


def reset_peaks(nodes: list[Node]) -> None:
    for node in nodes:
        ask(node.port, "CONFIG RESETSTAT")
        node.reset_peak()


def measure(nodes: list[Node], requests: list[bytes], is_pipelined: bool) -> Cost:
    """The first node takes the requests and is timed. The peak is the highest of all."""
    reset_peaks(nodes)
    before = nodes[0].cpu_seconds()
    errors = send(nodes[0].port, [b"".join(requests)] if is_pipelined else requests)
    return Cost(
        peak_bytes=max(node.peak_charge() for node in nodes),
        seconds=nodes[0].cpu_seconds() - before,
        errors=errors,
        stretch=max(longest_stretch(node) for node in nodes),
    )


def recover(node: Node, other: Node) -> Cost:
    """Starts the node, and waits until it has the other node's data."""
    node.start()
    cap(node)
    applied = other.groups("applied")

    def has_caught_up() -> bool:
        return all(own >= goal for own, goal in itertools.zip_longest(node.groups("applied"), applied, fillvalue=-1))

    wait_for(lambda: node.process.poll() is not None or has_caught_up(), 600)
    if deaths := judge_deaths([node]):
        return Cost(0, 0, deaths)
    peak_bytes, seconds = node.peak_charge(), node.cpu_seconds()
    is_equal = wait_for(lambda: cli(node.port, "debug", "digest") == cli(other.port, "debug", "digest"), 30)
    return Cost(peak_bytes, seconds, ["the replicas differ"] * (not is_equal))


def start_nodes(launch: Launcher, options: argparse.Namespace, port: int, count: int, flags: list[str]) -> list[Node]:
    nodes = launch.kvorum(options.kvorum, port, count, flags + SPREAD * options.spread)
    if options.spread:
        # A standby's digest equals its source's only while each slot lies in the same group on both sides.
        pause_rebalance(options.kvorum, port)
    return nodes


def leader_first(nodes: list[Node]) -> list[Node]:
    """With --spread, that is the leader of the home keys."""
    leader = cli(nodes[0].port, "cluster", "hashslot", "k").strip()
    return sorted(nodes, key=lambda node: not leader.endswith(f":{node.port}"))


def start_standby(launch: Launcher, options: argparse.Namespace, source: list[Node], flags: list[str]) -> Node:
    url = url_of(node.port for node in source)
    standby = start_nodes(launch, options, options.port + 4, 1, [*flags, "--standby-of", url])[0]
    cap(standby)
    catch_up(standby)
    return standby


def follow(standby: Node, source: Node) -> Cost:
    """Waits for the standby, and times the source meanwhile. The peak and the stretch are the higher of the two."""
    before, nodes = source.cpu_seconds(), (standby, source)
    catch_up(standby)
    return Cost(
        peak_bytes=max(node.peak_charge() for node in nodes),
        seconds=source.cpu_seconds() - before,
        stretch=max(longest_stretch(node) for node in nodes),
        errors=["the standby differs"] * (not becomes_equal(standby, source)),
    )


class Sweep:
    def __init__(self, options: argparse.Namespace, valkey_server: str) -> None:
        self.options, self.valkey_server = options, valkey_server
        self.at_first_size: dict[str, Cost] = {}
        self.findings: list[str] = []

    def run(self, name: str, family: Family, size: int, is_pipelined: bool) -> None:
        loads = [(kind, template) for kind, template in family.loads() if is_chosen(self.options, name, template)]
        if not loads:
            return
        maxmemory = [] if family.spills else ["--maxmemory", str(MAXMEMORY)]
        flags = ["--cluster-enabled", "no", *(maxmemory or SPILLING), "--appendfsync", "everysec"]
        long_log = spilling_log(self.options) if family.spills else "64gb"
        flags += ["--threads", "2", "--log-bytes-max", long_log if is_pipelined else "32mb"]
        flags += ["--memory-limit", str(MEMORY_LIMIT)]
        label = f"{name} | {'yes' if is_pipelined else 'no'}"
        with launcher() as launch:
            nodes = start_nodes(launch, self.options, self.options.port, 3, flags)
            peer = launch.valkey(self.valkey_server, self.options.port + 3, maxmemory)
            leader, follower, absent = leader_first(nodes)
            standby = start_standby(launch, self.options, nodes, flags) if self.options.standby else None
            absent.kill()
            wait_on([leader, follower], lambda: ask(leader.port, "FLUSHALL") == "OK", "elect leaders")
            cap(leader)
            cap(follower)
            blobs = {b"VALUE": b"v" * 32, b"BLOCK": b"b" * 64_000, b"PAGE": b"p" * 1000, b"LIBRARY": LIBRARY}
            blobs |= {b"LARGE": b"l" * 16 * size, **SCRIPTS}
            fill = encode(b"FLUSHALL", b"SYNC") + b"".join(expand(family.setup, "bulk", size, blobs))
            fill += ballast(family)
            for node in (leader, peer):
                send(node.port, [fill, encode(b"FUNCTION", b"LOAD", LIBRARY)])
            if any("PAYLOAD" in template for _, template in loads):
                # Valkey has no JSON documents or Bloom filters to dump.
                blobs[b"PAYLOAD"] = fetch(peer.port, b"DUMP", b"k") or fetch(leader.port, b"DUMP", b"k")
            blobs[b"LIBRARIES"] = fetch(peer.port, b"FUNCTION", b"DUMP")
            for kind, template in loads:
                requests, term = expand(template, kind, size, blobs), leader.groups("term")
                for node in (leader, peer):
                    errors = send(node.port, [fill, encode(b"FUNCTION", b"FLUSH")])
                    if errors and (node is leader or not errors[0].startswith(UNKNOWN)):
                        sys.exit(f"sweep: cannot set up {name}: {errors[0]}")
                if standby:
                    catch_up(standby)
                    reset_peaks([standby])
                try:
                    own = measure([leader, follower], requests, is_pipelined)
                except OSError as error:
                    deaths = judge_deaths([leader, follower], has_lost_connection=True)
                    self.report(f"{label} | `{template}`", size, Cost(0, 0, [*deaths, str(error)]), None)
                    return
                # The data is far below the limits, so no documented limit applies to a removal.
                own.errors += ["a removal was refused"] * (kind == "removing" and bool(own.errors))
                own.errors += ["an election"] * (leader.groups("term") != term)
                self.report(f"{label} | `{template}`", size, own, measure([peer], requests, is_pipelined))
                if standby:
                    self.report(f"{label} | `{template}` to the standby", size, follow(standby, leader), None)
            leader.kill()
            self.report(f"{label} | restart", size, recover(leader, follower), None)
            self.report(f"{label} | catching up", size, recover(absent, follower), None)

    def report(self, label: str, size: int, own: Cost, peer: Cost | None) -> None:
        found = judge_errors(own.errors) + judge_charge(own.peak_bytes, MEMORY_LIMIT) + judge_stretch(*own.stretch)
        if peer:
            found += judge_growth(own.seconds, self.at_first_size.setdefault(label, own).seconds)
        # Valkey refuses the commands that only Redis has.
        peer_cells = peer.cells() if peer and not judge_errors(peer.errors) else "|"
        row = f"| {label} | {size} | {own.cells()} | {peer_cells} | {', '.join(found)} |"
        print(row, flush=True)
        self.findings += [row] * bool(found)


def writes_without_a_load(options: argparse.Namespace) -> set[str]:
    with cluster(options.kvorum, options.port, 1) as nodes:
        writes = set(cli(nodes[0].port, "acl", "cat", "write").split())
    if not writes:
        sys.exit("sweep: the node has named no writes")
    templates = (template for family in FAMILIES.values() for _, template in family.loads())
    requests = [line.lower().split() for template in templates for line in template.split(";")]
    return writes - NOT_SWEPT - {"|".join(words[:count]) for words in requests for count in (1, 2)}


def main() -> None:
    parser = make_parser(__doc__, port=7601)
    parser.add_argument("--valkey-server", metavar="BINARY", help="[the one on PATH]")
    parser.add_argument("--size", type=int, default=25_000, help="the smaller size, in whole thousands [25000]")
    parser.add_argument("--only", default="", metavar="REGEX", help="runs the loads whose family and template match")
    parser.add_argument("--standby", action="store_true", help="also checks a standby that follows each load")
    parser.add_argument("--spread", action="store_true", help="runs at home in three groups, with split transactions")
    parser.add_argument("--check", action="store_true", help="only checks that every write has a load")
    options = parser.parse_args()
    if options.size <= 0 or options.size % BULK:
        parser.error("--size takes whole thousands")
    if missing := writes_without_a_load(options):
        sys.exit(f"sweep: bench/sweep/cases.py has no load for {', '.join(sorted(missing))}")
    if options.check:
        return
    sweep = Sweep(options, find("valkey-server", options.valkey_server).path)
    print("| Family | Pipelined | Load | Size | Charge MB | CPU ms | Valkey's MB | Valkey's ms | Finding |")
    print("|---|---|---|--:|--:|--:|--:|--:|---|")
    for (name, family), is_pipelined, times in itertools.product(FAMILIES.items(), (True, False), (1, 10)):
        sweep.run(name, family, options.size * times, is_pipelined)
    print(f"\nFindings: {len(sweep.findings)}", *sweep.findings, sep="\n")
    sys.exit(bool(sweep.findings))


if __name__ == "__main__":
    main()
