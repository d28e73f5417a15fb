"""Runs every command that is not a write on large data, and looks for stalls and for memory out of proportion.

Each family of reads.py runs on three nodes, at the leader and through a proxy. A load is a finding if it keeps a worker
of the leader or the proxy for over 50 ms of processor time, if either takes more than three times the reply plus 32 MB,
if its commands claim to be bounded by their requests and take long, or if it causes an election or an error. The exit
status is 1 if anything is found. bench/sweep/run does the same for writes.
"""

import argparse
import re
import socket
import sys
import threading
import time
from dataclasses import dataclass

from harness.client import LOOPBACK, ask, cli, encode
from harness.nodes import MB, Launcher, Node, cluster, launcher, wait_on
from harness.options import make_parser
from harness.standby import becomes_equal

from sweep.cases import FAMILIES
from sweep.main import (
    BULK,
    MEMORY_LIMIT,
    SPILLING,
    STRETCH_SECONDS_MAX,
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

REPLY_COPIES_MAX = 3
SPARE_BYTES = 32 * MB
# The allocator returns free pages after a second.
SETTLING_SECONDS = 1.5
END = b"end of the load"
FLAGS = ["--cluster-enabled", "no", "--appendfsync", "everysec", "--threads", "2"]
BLOBS = {b"VALUE": b"v" * 32, b"BLOCK": b"b" * 64_000, b"PAGE": b"p" * 1000}


@dataclass
class Outcome:
    reply_bytes: int
    error: str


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


def run_load(port: int, request: bytes) -> Outcome:
    """Counts the reply without keeping it. Only errors near its ends are seen, which is where a refusal is."""
    with socket.create_connection((LOOPBACK, port), timeout=600) as connection:
        sender = threading.Thread(target=connection.sendall, args=(request + encode(b"ECHO", END),))
        sender.start()
        count, head, tail = 0, b"\n", b""
        while not tail.endswith(END + b"\r\n"):
            if not (more := connection.recv(MB)):
                return Outcome(count, "the connection was closed")
            count, head, tail = count + len(more), head + more[: 4096 - len(head)], (tail + more[-4096:])[-4096:]
        sender.join()
    error = re.search(rb"\n-([A-Z][ -~]*)\r", head + tail)
    return Outcome(count, error[1].decode() if error else "")


def start_proxy(launch: Launcher, options: argparse.Namespace, leader: Node) -> Node:
    port = options.port + 3
    command = [options.kvorum, "proxy", "--join", f"{LOOPBACK}:{leader.port}", "--http-port", "0"]
    proxy = launch.spawn(command, port)
    wait_on([proxy], lambda: ask(port, "SET probe 1") == "OK", "serve")
    return proxy


def measure(line: str, request: bytes, nodes: list[Node], work: dict[str, str]) -> tuple[str, list[str]]:
    """Sends the request to the last node. Returns the cells of its row, and its findings."""
    for node in nodes:
        ask(node.port, "MEMORY PURGE")
    time.sleep(SETTLING_SECONDS)
    reset_peaks(nodes)
    term, resident, began = nodes[0].groups("term"), [node.resident() for node in nodes], nodes[0].cpu_seconds()
    outcome = run_load(nodes[-1].port, request)
    seconds, (stretch, command) = nodes[0].cpu_seconds() - began, max(longest_stretch(node) for node in nodes)
    peak_bytes = max(node.status("VmHWM:") - before for node, before in zip(nodes, resident, strict=True))
    is_bounded = outcome.reply_bytes < MB and all(work[name] == "request" for name in commands_in(line, work))
    found = [outcome.error] * bool(outcome.error and not line.startswith("!"))
    found += [f"a stretch in {command or 'the background'}"] * (stretch > STRETCH_SECONDS_MAX)
    found += ["memory"] * (peak_bytes > REPLY_COPIES_MAX * outcome.reply_bytes + SPARE_BYTES)
    found += ["not bounded by its request"] * (is_bounded and seconds > STRETCH_SECONDS_MAX)
    found += ["an election"] * (nodes[0].groups("term") != term)
    return f"{stretch * 1000:.0f} | {seconds * 1000:.0f} | {outcome.reply_bytes // MB} | {peak_bytes // MB}", found


def copy_out(launch: Launcher, options: argparse.Namespace, leader: Node, flags: list[str]) -> tuple[str, list[str]]:
    """Like `measure`, for the first copy of a standby."""
    ask(leader.port, "MEMORY PURGE")
    time.sleep(SETTLING_SECONDS)
    reset_peaks([leader])
    term, resident, began = leader.groups("term"), leader.resident(), leader.cpu_seconds()
    standby = start_standby(launch, options, [leader], flags)
    seconds, peak_bytes = leader.cpu_seconds() - began, leader.status("VmHWM:") - resident
    stretch, command = max(longest_stretch(node) for node in (leader, standby))
    found = [f"a stretch in {command or 'the background'}"] * (stretch > STRETCH_SECONDS_MAX)
    found += ["memory"] * (peak_bytes > SPARE_BYTES)
    found += ["an election"] * (leader.groups("term") != term)
    found += ["the standby differs"] * (not becomes_equal(standby, leader))
    return f"{stretch * 1000:.0f} | {seconds * 1000:.0f} | | {peak_bytes // MB}", found


def fill(port: int, name: str, size: int) -> None:
    reads = READS[name]
    setup = [encode(*reads.once.encode().split())] * bool(reads.once)
    if errors := send(port, setup + expand(reads.setup or FAMILIES[name].setup, "bulk", size, BLOBS)):
        sys.exit(f"sweep: cannot set up {name}: {errors[0]}")


def run_family(name: str, reads: Reads, options: argparse.Namespace) -> list[str]:
    lines = [line for line in reads.lines() if is_chosen(options, name, line)]
    if not lines:
        return []
    size, findings = max(options.size // reads.size_divisor, BULK), []
    with launcher() as launch:
        limits = [*SPILLING, "--memory-limit", str(MEMORY_LIMIT)] * (name in FAMILIES and FAMILIES[name].spills)
        limits += ["--log-bytes-max", spilling_log(options)]
        nodes = start_nodes(launch, options, options.port, options.nodes, FLAGS + limits)
        fill(nodes[0].port, name, size)
        leader = leader_first(nodes)[0]
        proxy, work = start_proxy(launch, options, leader), work_by_command(leader.port)
        for line in lines:
            # Each way has its own repetition, so that a load can name something new.
            requests = expand(line.removeprefix("!"), "pair", size, BLOBS)
            for way, watched, request in zip(("leader", "proxy"), ([leader], [leader, proxy]), requests, strict=True):
                cells, found = measure(line, request, watched, work)
                row = f"| {name} | `{line}` | {way} | {cells} | {', '.join(found)} |"
                print(row, flush=True)
                findings += [row] * bool(found)
        if options.standby:
            cells, found = copy_out(launch, options, leader, FLAGS + limits)
            print(row := f"| {name} | a standby's copy | leader | {cells} | {', '.join(found)} |", flush=True)
            findings += [row] * bool(found)
    return findings


def main() -> None:
    parser = make_parser(__doc__, port=7601)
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
    print("| Family | Load | At | Stretch ms | Leader's CPU ms | Reply MB | Added MB | Finding |")
    print("|---|---|---|--:|--:|--:|--:|---|")
    findings = [row for name, reads in READS.items() for row in run_family(name, reads, options)]
    print(f"\nFindings: {len(findings)}", *findings, sep="\n")
    sys.exit(bool(findings))


if __name__ == "__main__":
    main()
