"""Runs every command that is not a write on large data, and looks for stalls and for memory out of proportion.

Each family of reads.py runs on three nodes, at the leader and through a proxy, after it was timed on a tenth of the
data. Loads are judged by rule.py. Most nodes have no memory limit here, so a load's limit is what the node had before,
plus three times the reply and 32 MB. A load also fails if it causes an election, or if its commands claim to be bounded
by their requests and take long. The exit status is 1 if anything is found. bench/sweep/run does the same for writes.
"""

import argparse
import math
import re
import socket
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from harness.client import LOOPBACK, ask, cli, encode
from harness.nodes import MB, Launcher, Node, cluster, launcher, wait_for, wait_on
from harness.options import make_parser
from harness.programs import find
from harness.standby import becomes_equal

from sweep.cases import FAMILIES
from sweep.main import (
    BULK,
    MEMORY_LIMIT,
    SPILLING,
    ballast,
    expand,
    is_chosen,
    leader_first,
    longest_stretch,
    reset_peaks,
    send,
    spilling_log,
    start_nodes,
    start_standby,
)
from sweep.reads import NOT_SWEPT, READS, Reads
from sweep.rule import (
    HELD_TIMES_MAX,
    STRETCH_SECONDS_MAX,
    judge_charge,
    judge_deaths,
    judge_errors,
    judge_growth,
    judge_stretch,
)

REPLY_COPIES_MAX = 3
SPARE_BYTES = 32 * MB
# The allocator returns free pages after a second.
SETTLING_SECONDS = 1.5
# A node that takes less processor time than this in a third of that time has no work left from before.
IDLE_SECONDS_MAX = 0.03
IDLE_WAIT_SECONDS_MAX = 30
# With these commands a client asks the server to hold something.
HOLDING = {"eval", "eval_ro", "watch", "subscribe", "psubscribe", "ssubscribe"}
END = b"end of the load"
FLAGS = ["--cluster-enabled", "no", "--appendfsync", "everysec", "--threads", "2"]
BLOBS = {b"VALUE": b"v" * 32, b"BLOCK": b"b" * 64_000, b"PAGE": b"p" * 1000}


@dataclass
class Outcome:
    reply_bytes: int
    errors: list[str]


@dataclass
class Cost:
    outcome: Outcome
    # The processor time of the first node. The other figures are the highest of all nodes.
    seconds: float
    stretch: tuple[float, str]
    peak_bytes: int
    added_bytes: int

    def cells(self) -> str:
        times = f"{self.stretch[0] * 1000:.0f} | {self.seconds * 1000:.0f}"
        is_refused = bool(self.outcome.errors) and not judge_errors(self.outcome.errors)
        return f"{times} | {self.outcome.reply_bytes // MB}{' (refused)' * is_refused} | {self.added_bytes // MB}"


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


def requests_of(line: str, size: int) -> list[bytes]:
    """One for the leader and one for the proxy. Each has its own repetition, so that a load can name something new."""
    return expand(line.removeprefix("!"), "pair", size, BLOBS)


def run_load(port: int, request: bytes) -> Outcome:
    """Counts the reply without keeping it. Only errors near its ends are seen, which is where a refusal is."""
    with socket.create_connection((LOOPBACK, port), timeout=600) as connection:
        sender = threading.Thread(target=connection.sendall, args=(request + encode(b"ECHO", END),))
        sender.start()
        count, head, tail = 0, b"\n", b""
        while not tail.endswith(END + b"\r\n"):
            if not (more := connection.recv(MB)):
                return Outcome(count, ["the connection was closed"])
            count, head, tail = count + len(more), head + more[: 4096 - len(head)], (tail + more[-4096:])[-4096:]
        sender.join()
    return Outcome(count, [error.decode() for error in re.findall(rb"\n-([A-Z][ -~]*)\r", head + tail)])


def start_proxy(launch: Launcher, options: argparse.Namespace, leader: Node) -> Node:
    port = options.port + 3
    command = [options.kvorum, "proxy", "--join", f"{LOOPBACK}:{leader.port}", "--http-port", "0"]
    proxy = launch.spawn(command, port)
    wait_on([proxy], lambda: ask(port, "SET probe 1") == "OK", "serve")
    return proxy


def settle(node: Node) -> None:
    """Waits for the end of a defragmentation or a snapshot, whose processor time would count for the next load."""

    def is_idle() -> bool:
        before = node.cpu_seconds()
        time.sleep(SETTLING_SECONDS / 3)
        return node.cpu_seconds() - before < IDLE_SECONDS_MAX

    time.sleep(SETTLING_SECONDS * 2 / 3)
    wait_for(is_idle, IDLE_WAIT_SECONDS_MAX)


def measure(nodes: list[Node], run: Callable[[], Outcome]) -> Cost:
    for node in nodes:
        ask(node.port, "MEMORY PURGE")
    settle(nodes[0])
    reset_peaks(nodes)
    charges, began = [node.charge() for node in nodes], nodes[0].cpu_seconds()
    outcome = run()
    seconds, peaks = nodes[0].cpu_seconds() - began, [node.peak_charge() for node in nodes]
    added_bytes = max(peak - before for peak, before in zip(peaks, charges, strict=True))
    return Cost(outcome, seconds, max(longest_stretch(node) for node in nodes), max(peaks), added_bytes)


def fill(port: int, name: str, size: int, *, has_ballast: bool = False) -> None:
    reads = READS[name]
    setup = [encode(*reads.once.encode().split())] * bool(reads.once)
    setup += expand(reads.setup or FAMILIES[name].setup, "bulk", size, BLOBS)
    if has_ballast:
        setup.append(ballast(FAMILIES[name]))
    if errors := send(port, setup):
        sys.exit(f"sweep: cannot set up {name}: {errors[0]}")


class Sweep:
    """The chosen loads of one family."""

    def __init__(self, name: str, reads: Reads, options: argparse.Namespace, valkey_server: str) -> None:
        self.name, self.reads, self.options, self.valkey_server = name, reads, options, valkey_server
        self.lines = [line for line in reads.lines() if is_chosen(options, name, line)]
        self.size = max(options.size // reads.size_divisor, BULK)
        self.spills = name in FAMILIES and FAMILIES[name].spills
        limits = [*SPILLING, "--memory-limit", str(MEMORY_LIMIT)] * self.spills
        self.flags = [*FLAGS, *limits, "--log-bytes-max", spilling_log(options)]
        self.findings: list[str] = []

    def run(self) -> list[str]:
        if not self.lines:
            return []
        seconds_for_a_tenth = self.time_a_tenth()
        with launcher() as launch:
            nodes = self.start(launch, self.size)
            leader = nodes[0]
            proxy, work = start_proxy(launch, self.options, leader), work_by_command(leader.port)
            for line in self.lines:
                ways = zip(("leader", "proxy"), ([leader], [leader, proxy]), requests_of(line, self.size), strict=True)
                for way, watched, request in ways:
                    label, term = f"`{line}` | {way}", leader.groups("term")
                    try:
                        cost = measure(watched, partial(run_load, watched[-1].port, request))
                    except OSError as error:
                        deaths = judge_deaths([*nodes, proxy], has_lost_connection=True)
                        self.report(label, None, deaths or [str(error)])
                        return self.findings
                    found = judge_deaths(nodes) + self.judge(line, request, cost, work)
                    found += judge_growth(cost.seconds, seconds_for_a_tenth[line]) * (way == "leader")
                    self.report(label, cost, found + ["an election"] * (leader.groups("term") != term))
            if self.options.standby:
                self.copy_out(launch, nodes)
        return self.findings

    def start(self, launch: Launcher, size: int) -> list[Node]:
        """The leader comes first."""
        nodes = start_nodes(launch, self.options, self.options.port, self.options.nodes, self.flags)
        self.fill(nodes[0].port, size)
        return leader_first(nodes)

    def fill(self, port: int, size: int) -> None:
        fill(port, self.name, size, has_ballast=self.spills and size < self.size)

    def time_a_tenth(self) -> dict[str, float]:
        """The leader's processor time for each load."""
        size, seconds = math.ceil(self.size / 10 / BULK) * BULK, {}
        with launcher() as launch:
            leader = self.start(launch, size)[0]
            settle(leader)
            for line in self.lines:
                request, began = requests_of(line, size)[0], leader.cpu_seconds()
                run_load(leader.port, request)
                seconds[line] = leader.cpu_seconds() - began
        return seconds

    def judge(self, line: str, request: bytes, cost: Cost, work: dict[str, str]) -> list[str]:
        commands, reply_bytes = commands_in(line, work), cost.outcome.reply_bytes
        added_bytes_max = REPLY_COPIES_MAX * reply_bytes + SPARE_BYTES
        if commands & HOLDING and cost.added_bytes > added_bytes_max:
            added_bytes_max = max(added_bytes_max, HELD_TIMES_MAX * self.added_bytes_in_valkey(request))
        is_bounded = reply_bytes < MB and all(work[name] == "request" for name in commands)
        found = judge_errors(cost.outcome.errors) * (not line.startswith("!"))
        found += judge_stretch(*cost.stretch) + judge_charge(cost.added_bytes, added_bytes_max)
        found += judge_charge(cost.peak_bytes, MEMORY_LIMIT) * self.spills
        return found + ["not bounded by its request"] * (is_bounded and cost.seconds > STRETCH_SECONDS_MAX)

    def added_bytes_in_valkey(self, request: bytes) -> int:
        """A new server has no free pages from an earlier load, which would hide a part of this load's memory."""
        with launcher() as launch:
            valkey = launch.valkey(self.valkey_server, self.options.port + 5)
            self.fill(valkey.port, self.size)
            cost = measure([valkey], partial(run_load, valkey.port, request))
        self.report("the next load | Valkey", cost, [])
        return cost.added_bytes

    def copy_out(self, launch: Launcher, nodes: list[Node]) -> None:
        """Judges the first copy of a standby."""
        leader, term, standbys = nodes[0], nodes[0].groups("term"), []

        def attach() -> Outcome:
            standbys.append(start_standby(launch, self.options, [leader], self.flags))
            return Outcome(0, [])

        cost = measure([leader], attach)
        cost.stretch = max(cost.stretch, longest_stretch(standbys[0]))
        found = judge_deaths(nodes) + judge_stretch(*cost.stretch) + judge_charge(cost.added_bytes, SPARE_BYTES)
        found += judge_charge(max(cost.peak_bytes, standbys[0].peak_charge()), MEMORY_LIMIT) * self.spills
        found += ["an election"] * (leader.groups("term") != term)
        found += ["the standby differs"] * (not becomes_equal(standbys[0], leader))
        self.report("a standby's copy | leader", cost, found)

    def report(self, label: str, cost: Cost | None, found: list[str]) -> None:
        row = f"| {self.name} | {label} | {cost.cells() if cost else '| | |'} | {', '.join(found)} |"
        print(row, flush=True)
        self.findings += [row] * bool(found)


def main() -> None:
    parser = make_parser(__doc__, port=7601)
    parser.add_argument("--valkey-server", metavar="BINARY", help="[the one on PATH]")
    parser.add_argument("--size", type=int, default=1_000_000, help="elements or keys, in whole thousands [1000000]")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=3, help="servers [3]")
    parser.add_argument("--only", default="", metavar="REGEX", help="runs the loads whose family and line match")
    parser.add_argument("--standby", action="store_true", help="also copies the data of each family to a standby")
    parser.add_argument("--spread", action="store_true", help="runs at home in three groups, with split transactions")
    parser.add_argument("--check", action="store_true", help="only checks that every command has a load")
    options = parser.parse_args()
    if options.size <= 0 or options.size % BULK:
        parser.error("--size takes whole thousands")
    if missing := commands_without_a_load(options):
        sys.exit(f"sweep: bench/sweep/reads.py has no load for {', '.join(sorted(missing))}")
    if options.check:
        return
    valkey_server = find("valkey-server", options.valkey_server).path
    print("| Family | Load | At | Stretch ms | Leader's CPU ms | Reply MB | Added MB | Finding |")
    print("|---|---|---|--:|--:|--:|--:|---|")
    findings = [row for name, reads in READS.items() for row in Sweep(name, reads, options, valkey_server).run()]
    print(f"\nFindings: {len(findings)}", *findings, sep="\n")
    sys.exit(bool(findings))


if __name__ == "__main__":
    main()
