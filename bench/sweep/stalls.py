"""Runs every command that is not a write on large data, and looks for stalls and for memory out of proportion.

Each family of reads.py runs on three nodes, at the leader and through a proxy, after it was timed on a tenth of the
data. Loads are judged by rule.py. Most nodes have no memory limit here, so a load's limit is what the node had before,
plus three times the reply and 32 MB. A load also fails if its commands claim to be bounded by their requests and take
long. The exit status is 1 if anything is found. bench/sweep/run does the same for writes.
"""

import argparse
import math
import re
import socket
import sys
import threading
from collections.abc import Iterator
from dataclasses import dataclass

from harness.client import LOOPBACK, ask, cli, encode
from harness.nodes import MB, Launcher, Node, cluster, launcher, wait_for, wait_on
from harness.options import make_parser
from harness.programs import find
from harness.standby import becomes_equal

from sweep.cases import FAMILIES, SCRIPTS
from sweep.known import STANDBY_COPY, Known, read_known
from sweep.main import (
    BULK,
    IDLE_SECONDS,
    LONG_LOG,
    MEMORY_LIMIT,
    RECOUNTED_IDLE_SECONDS,
    SPILLING,
    SPILLING_LOG,
    ballast,
    expand,
    is_chosen,
    leader_first,
    send,
    start_nodes,
    start_standby,
)
from sweep.probes import Health, Meter, explain, longest_stretch, reset_peaks, settle
from sweep.reads import NOT_SWEPT, READS
from sweep.rule import CONTROL, HELD_TIMES_MAX, SPARE_BYTES, added_bytes_max, judge_charge, judge_errors
from sweep.verdict import Run, Verdict

# The allocator returns free pages after a second.
RETURN_SECONDS = 1.5
# A node whose charge is within this much of its charge at rest has too few free pages to hide a load's memory.
RESTING_BYTES = 2 * MB
# A defragmentation makes pauses, so after MEMORY PURGE a node must be idle for longer.
PURGED_IDLE_SECONDS = 0.25
# With these commands a client asks the server to hold something.
HOLDING = {"eval", "eval_ro", "watch", "subscribe", "psubscribe", "ssubscribe"}
END = b"end of the load"
FLAGS = ["--cluster-enabled", "no", "--appendfsync", "everysec", "--threads", "2"]
BLOBS = {b"VALUE": b"v" * 32, b"BLOCK": b"b" * 64_000, b"PAGE": b"p" * 1000, **SCRIPTS}


@dataclass
class Outcome:
    reply_bytes: int
    errors: list[str]


def work_by_command(port: int) -> dict[str, str]:
    words = cli(port, "debug", "work").split()
    if "get" not in words:
        sys.exit("sweep: the node has named no commands")
    return dict(zip(words[::2], words[1::2], strict=True))


def commands_in(line: str, known: dict[str, str]) -> set[str]:
    requests = [request.lower().split() for request in line.removeprefix("!").split(";")]
    return {"|".join(words[:count]) for words in requests for count in (1, 2)} & known.keys()


def commands_without_a_load(options: argparse.Namespace) -> set[str]:
    with cluster(options.kvorum, options.port, 1) as nodes:
        known, writes = work_by_command(nodes[0].port), set(cli(nodes[0].port, "acl", "cat", "write").split())
    swept = {name for reads in READS.values() for line in reads.lines() for name in commands_in(line, known)}
    # The sweep itself resets the statistics before each load.
    return {name for name in known if not name.endswith("|help")} - writes - swept - NOT_SWEPT - {"config|resetstat"}


def requests_of(name: str, line: str, size: int) -> dict[str, bytes]:
    """One for the leader and one for the proxy. Each has its own repetition, so that a load can name something new."""
    if name == CONTROL:
        return {"leader": b"".join(expand(line, "small", size, BLOBS))}
    return dict(zip(("leader", "proxy"), expand(line.removeprefix("!"), "pair", size, BLOBS), strict=True))


def run_load(port: int, request: bytes) -> Outcome:
    """Counts the reply without keeping it. Only errors near its ends are seen, which is where a refusal is."""
    with socket.create_connection((LOOPBACK, port), timeout=600) as connection:
        sender = threading.Thread(target=connection.sendall, args=(request + encode(b"ECHO", END),))
        sender.start()
        count, head, tail = 0, b"\n", b""
        while not tail.endswith(END + b"\r\n"):
            if not (more := connection.recv(MB)):
                raise ConnectionResetError("the connection was closed")
            count, head, tail = count + len(more), head + more[: 4096 - len(head)], (tail + more[-4096:])[-4096:]
        sender.join()
    return Outcome(count, [error.decode() for error in re.findall(rb"\n-([A-Z][ -~]*)\r", head + tail)])


def start_proxy(launch: Launcher, options: argparse.Namespace, leader: Node) -> Node:
    port = options.port + 3
    command = [options.kvorum, "proxy", "--join", f"{LOOPBACK}:{leader.port}", "--http-port", "0"]
    proxy = launch.spawn(command, port)
    wait_on([proxy], lambda: ask(port, "SET probe 1") == "OK", "serve")
    return proxy


class Charges:
    """Measures the memory that a load adds to nodes. Free pages from earlier work would hide a part of it."""

    def __init__(self) -> None:
        self.at_rest: dict[Node, int] = {}
        self.before: dict[Node, int] = {}

    def begin(self, nodes: list[Node]) -> None:
        """Also waits until the first node is idle."""
        swollen = [node for node in nodes if not self.is_at_rest(node)]
        for node in swollen:
            ask(node.port, "MEMORY PURGE")
        wait_for(lambda: all(map(self.is_at_rest, swollen)), RETURN_SECONDS)
        settle(nodes[0], PURGED_IDLE_SECONDS if nodes[0] in swollen else IDLE_SECONDS)
        reset_peaks(nodes)
        self.before = {node: node.charge() for node in nodes}
        for node, charge in self.before.items():
            self.at_rest[node] = min(charge, self.at_rest[node]) if self.is_at_rest(node) else charge

    def is_at_rest(self, node: Node) -> bool:
        return node in self.at_rest and node.charge() <= self.at_rest[node] + RESTING_BYTES

    def added_bytes(self) -> int:
        """The most of all nodes, since `begin`."""
        return max(node.peak_charge() - before for node, before in self.before.items())


def fill(port: int, name: str, size: int, *, has_ballast: bool = False) -> None:
    reads = READS[name]
    setup = [encode(*reads.once.encode().split())] * bool(reads.once)
    if not reads.setup:
        setup += FAMILIES[name].create_index()
    setup += expand(reads.setup or FAMILIES[name].setup, "bulk", size, BLOBS)
    if has_ballast:
        setup.append(ballast(FAMILIES[name]))
    if errors := send(port, setup):
        sys.exit(f"sweep: cannot set up {name}: {errors[0]}")


class Sweep:
    """Runs loads of one family."""

    def __init__(self, name: str, options: argparse.Namespace, valkey_server: str, known: Known) -> None:
        self.name, self.options, self.valkey_server, self.known = name, options, valkey_server, known
        self.size = max(options.size // READS[name].size_divisor, BULK)
        self.spills = name in FAMILIES and FAMILIES[name].spills
        limits = [*SPILLING, "--memory-limit", str(MEMORY_LIMIT)] * self.spills
        self.flags = [*FLAGS, *limits, "--log-bytes-max", SPILLING_LOG if self.spills else LONG_LOG]
        self.health, self.charges = Health(), Charges()

    def run(self, loads: list[str]) -> Iterator[Run]:
        if lines := [load for load in loads if load != STANDBY_COPY]:
            yield from self.run_a_tenth(lines)
        with launcher() as launch:
            nodes = self.start(launch, self.size)
            proxy, work = start_proxy(launch, self.options, nodes[0]), work_by_command(nodes[0].port)
            for load in loads:
                # An election during an earlier load may have moved the leader.
                nodes = leader_first(nodes)
                try:
                    if load == STANDBY_COPY:
                        yield self.copy_out(launch, nodes)
                        continue
                    for way, request in requests_of(self.name, load, self.size).items():
                        run = Run(load, way, is_large=True)
                        self.measure(run, [nodes[0], proxy] if way == "proxy" else [nodes[0]], request, work)
                        run.faults += self.health.faults(nodes)
                        yield run
                except OSError as error:
                    yield Run(load, "leader", is_large=True, faults=explain(error, [*nodes, proxy]))
                    return

    def run_a_tenth(self, lines: list[str]) -> Iterator[Run]:
        size = math.ceil(self.size / 10 / BULK) * BULK
        with launcher() as launch:
            nodes = self.start(launch, size)
            for line in lines:
                nodes, request = leader_first(nodes), requests_of(self.name, line, size)["leader"]
                try:
                    settle(nodes[0], IDLE_SECONDS)
                    meter = Meter(nodes[0])
                    run_load(nodes[0].port, request)
                    self.wait_for_recount(nodes[0])
                    yield Run(line, "leader", is_large=False, amounts=meter.amounts(), faults=self.health.faults(nodes))
                except OSError as error:
                    yield Run(line, "leader", is_large=False, faults=explain(error, nodes))
                    return

    def start(self, launch: Launcher, size: int) -> list[Node]:
        """The leader comes first."""
        nodes = start_nodes(launch, self.options, self.options.port, self.options.nodes, self.flags)
        self.fill(nodes[0].port, size)
        return leader_first(nodes)

    def fill(self, port: int, size: int) -> None:
        fill(port, self.name, size, has_ballast=self.spills and size < self.size)

    def measure(self, run: Run, watched: list[Node], request: bytes, work: dict[str, str]) -> None:
        """The first node is the leader, whose work is measured. The last node gets the request."""
        self.charges.begin(watched)
        meter = Meter(watched[0])
        outcome = run_load(watched[-1].port, request)
        self.wait_for_recount(watched[0])
        amounts, added_bytes = meter.amounts(), self.charges.added_bytes()
        # The small job has run only at the leader, so only there can work grow.
        run.amounts = amounts if run.way == "leader" else {"elections": amounts["elections"]}
        self.note_peaks(run, watched)
        commands = commands_in(run.load, work)
        is_bounded = not READS[self.name].recounts and all(work[name] == "request" for name in commands)
        if outcome.reply_bytes < MB and is_bounded:
            run.amounts["bounded-time"] = amounts["time"]
        run.notes += [f"reply {outcome.reply_bytes // MB} MB", f"added {added_bytes // MB} MB"]
        run.notes += ["refused"] * (bool(outcome.errors) and not judge_errors(outcome.errors))
        run.faults += judge_errors(outcome.errors) * (not run.load.startswith("!"))
        bytes_max = added_bytes_max(outcome.reply_bytes, self.known.get(("reads", self.name, run.load), {}))
        if commands & HOLDING and added_bytes > bytes_max:
            in_valkey = self.added_bytes_in_valkey(request)
            run.notes.append(f"Valkey adds {in_valkey // MB} MB")
            bytes_max = max(bytes_max, HELD_TIMES_MAX * in_valkey)
        run.faults += judge_charge(added_bytes, bytes_max)

    def wait_for_recount(self, leader: Node) -> None:
        if READS[self.name].recounts:
            settle(leader, RECOUNTED_IDLE_SECONDS)

    def note_peaks(self, run: Run, nodes: list[Node]) -> None:
        run.amounts["stretch"], command = longest_stretch(nodes)
        run.notes.append(f"stretch in {command}")
        run.faults += judge_charge(max(node.peak_charge() for node in nodes), MEMORY_LIMIT) * self.spills

    def added_bytes_in_valkey(self, request: bytes) -> int:
        """A new server has no free pages from an earlier load, which would hide a part of this load's memory."""
        with launcher() as launch:
            valkey, charges = launch.valkey(self.valkey_server, self.options.port + 5), Charges()
            self.fill(valkey.port, self.size)
            charges.begin([valkey])
            run_load(valkey.port, request)
            return charges.added_bytes()

    def copy_out(self, launch: Launcher, nodes: list[Node]) -> Run:
        """Measures the first copy of a standby."""
        leader = nodes[0]
        self.charges.begin([leader])
        meter = Meter(leader)
        standby = start_standby(launch, self.options, [leader], self.flags)
        run = Run(STANDBY_COPY, "leader", is_large=True, amounts={"elections": meter.amounts()["elections"]})
        added_bytes = self.charges.added_bytes()
        self.note_peaks(run, [leader, standby])
        run.notes.append(f"added {added_bytes // MB} MB")
        run.faults += judge_charge(added_bytes, SPARE_BYTES)
        run.faults += ["the standby differs"] * (not becomes_equal(standby, leader))
        run.faults += self.health.faults([*nodes, standby])
        return run


def main() -> None:
    parser = make_parser(__doc__, port=7601)
    parser.add_argument("--valkey-server", metavar="BINARY", help="[the one on PATH]")
    parser.add_argument("--size", type=int, default=1_000_000, help="elements or keys, in whole thousands [1000000]")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=3, help="servers [3]")
    parser.add_argument("--only", default="", metavar="REGEX", help="runs the loads whose family and line match")
    parser.add_argument("--notifications", action="store_true", help="gives each server a subscriber to all events")
    parser.add_argument("--standby", action="store_true", help="also copies the data of each family to a standby")
    parser.add_argument("--spread", action="store_true", help="runs at home in three groups, with split transactions")
    parser.add_argument("--check", action="store_true", help="only checks .ci/known and the list of loads")
    options = parser.parse_args()
    if options.size <= 0 or options.size % BULK:
        parser.error("--size takes whole thousands")
    verdict = Verdict("reads", read_known())
    if missing := commands_without_a_load(options):
        sys.exit(f"sweep: bench/sweep/reads.py has no load for {', '.join(sorted(missing))}")
    if options.check:
        return
    valkey_server = find("valkey-server", options.valkey_server).path
    verdict.begin()
    for name, reads in READS.items():
        if loads := [line for line in reads.lines() if is_chosen(options, name, line)]:
            loads += [STANDBY_COPY] * (options.standby and name != CONTROL)
            verdict.judge(name, loads, Sweep(name, options, valkey_server, verdict.known).run)
    verdict.end()


if __name__ == "__main__":
    main()
