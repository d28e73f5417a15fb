"""Counts what one SET costs a leader and its follower: polls of tasks, allocations and system calls.

Two nodes run under valgrind's callgrind, and one client sends SETs, each after the reply to the last. What the nodes do
in the same time without a client is subtracted. Each poll follows one wake-up. The run fails if a count is above the
one in hand_overs.json, beyond a tolerance for timers. It also fails if a probe is broken, as happens when a function
is renamed or inlined. It needs a release build, with its symbols.
"""

import json
import re
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path

from harness.client import LOOPBACK, connect, encode, exchange
from harness.nodes import Node, launcher, leader_of
from harness.options import make_parser

RECORD = Path(__file__).with_suffix(".json")
SET_COUNT = 1500
FLAGS = "--groups 1 --replicas 2 --threads 1 --election-timeout-min-ms 3000 --election-timeout-max-ms 6000"
CALLGRIND = "valgrind -q --tool=callgrind --instr-atstart=no --fair-sched=yes --compress-strings=no"
# A count may exceed the record by this part, plus this number.
TOLERANCE = (0.1, 0.4)
# The functions whose calls each row counts. The other polls are of openraft's tasks that send and receive appends.
# Where possible these are functions that are called through a pointer, which the compiler cannot inline.
ROWS = {
    "polls": r"tokio::runtime::task::raw::poll",
    "polls of openraft's core": r"RaftCore<.*>::runtime_loop",
    "polls of its state machine": r"Worker<.*>::worker_loop",
    "polls of its sync forwarder": r"io_completion_forwarder",
    "polls of the link": r"transport::peer::carry",
    "polls of the append stream": r"AppendStream::open",
    "polls of the proposer": r"Proposer::run",
    "polls of the connection": r"connection::lifetime::serve",
    "polls of the role's watchers": r"LeadershipTask::run|end_with_failure",
    "allocations": r"^mi_(m|z|re)alloc_aligned",
    "calls on sockets": r"^(send|recv|writev)",
    "calls on the disk": r"^(pwrite|pwrite64|fdatasync)",
    "calls to wait and wake": r"^(epoll_wait|write|syscall)",
}

Counts = dict[str, float]


def control(nodes: list[Node], *words: str) -> None:
    command = ["callgrind_control", *words, *(str(node.process.pid) for node in nodes)]
    subprocess.run(command, capture_output=True, check=True)


def take_dump(node: Node) -> Counts:
    path = next(node.place.parent.glob(f"dump.{node.process.pid}.*"))
    calls: Counts = defaultdict(float)
    for name, count in re.findall(r"(?m)^cfn=(.*)\ncalls=(\d+)", path.read_text()):
        calls[re.sub(r"(::\{\{closure\}\})*('\d+)?$", "", name)] += int(count)
    path.unlink()
    return {row: sum(n for name, n in calls.items() if re.search(f"({ends})$", name)) for row, ends in ROWS.items()}


def count_during(nodes: list[Node], set_count: int, idle_seconds: float) -> tuple[list[Counts], float]:
    """Each node's counts, and the seconds that they cover. The first node leads."""
    with connect(nodes[0].port) as connection:
        control(nodes, "--zero")
        began = time.monotonic()
        for _ in range(set_count):
            if (reply := exchange(connection, encode(b"SET", b"key", b"v" * 64), 1)) != b"+OK\r\n":
                sys.exit(f"bench: SET was answered with {reply!r}")
        time.sleep(idle_seconds)
        control(nodes, "--dump")
        seconds = time.monotonic() - began
    return list(map(take_dump, nodes)), seconds


def measure(binary: str, port: int) -> dict[str, list[float]]:
    with launcher() as launch:
        host = (LOOPBACK, [*CALLGRIND.split(), f"--callgrind-out-file={launch.directory}/dump.%p"])
        nodes = launch.kvorum(binary, port, 2, [*FLAGS.split(), "--heartbeat-ms", "1000"], [host] * 2)
        control(nodes, "--instr=on")
        leader = leader_of(nodes, "key")
        nodes.sort(key=lambda node: node is not leader)
        count_during(nodes, SET_COUNT // 3, 0)
        busy, busy_seconds = count_during(nodes, SET_COUNT, 0)
        idle, idle_seconds = count_during(nodes, 0, busy_seconds)
    scale, pairs = busy_seconds / idle_seconds, list(zip(busy, idle, strict=True))
    return {row: [round(max(a[row] - b[row] * scale, 0) / SET_COUNT, 1) for a, b in pairs] for row in ROWS}


def broken_probes(found: dict[str, list[float]], recorded: dict[str, list[float]]) -> list[str]:
    """The rows that count nothing where the record has a count, and the total if it is below the sum of its parts."""
    broken = []
    for row, counts in found.items():
        if not any(counts) or any(now == 0 < before for now, before in zip(counts, recorded[row], strict=True)):
            broken.append(row)
    parts = [counts for row, counts in found.items() if row.startswith("polls of")]
    if any(total + TOLERANCE[1] < sum(own) for total, *own in zip(found["polls"], *parts, strict=True)):
        broken.append("polls")
    return broken


def main() -> None:
    parser = make_parser(__doc__, port=7660)
    parser.add_argument("--record", action="store_true", help="writes the counts to hand_overs.json")
    options = parser.parse_args()
    found = measure(options.kvorum, options.port)
    recorded, failures = found if options.record else json.loads(RECORD.read_text()), []
    print("| For one SET (recorded) | Leader | Follower |\n|---|--:|--:|")
    for row, counts in found.items():
        pairs = list(zip(counts, recorded[row], strict=True))
        print(f"| {row} | {' | '.join(f'{now} ({before})' for now, before in pairs)} |")
        if any(now > before * (1 + TOLERANCE[0]) + TOLERANCE[1] for now, before in pairs):
            failures.append(row)
    if broken := broken_probes(found, recorded):
        sys.exit(f"bench: not counted: {'; '.join(broken)}. Make ROWS name the functions of this build.")
    if failures:
        sys.exit(f"bench: above the record: {'; '.join(failures)}. If it has to be so, use --record.")
    if options.record:
        RECORD.write_text(json.dumps(found, indent=1) + "\n")


if __name__ == "__main__":
    main()
