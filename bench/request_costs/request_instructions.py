"""Compares two builds in the instructions that a whole node executes for a pipelined SET, GET and EVAL.

Each build is one node in memory under valgrind's callgrind, which counts all threads but not the kernel. One client
sends pipelines, each after the replies to the last. SETs overwrite, GETs hit, and the script does both. What the node
does in the same time without a client is subtracted.
"""

import re
import statistics
import sys
import time
from functools import partial

from harness.client import LOOPBACK, connect, encode, exchange
from harness.nodes import Node, launcher
from harness.options import make_parser, program
from harness.rounds import interleave, print_table

from request_costs.hand_overs import CALLGRIND, control

FLAGS = ["--cluster-enabled", "no", "--storage", "memory", "--threads", "1"]
KEY_COUNT = 10_000
PIPELINE_LEN = 100
VALUE = b"v" * 64
VALUE_REPLY = b"$%d\r\n%b\r\n" % (len(VALUE), VALUE)
SCRIPT = b"redis.call('SET', KEYS[1], ARGV[1]) return redis.call('GET', KEYS[1])"
# Each command's arguments before and after the key, and its reply.
COMMANDS: dict[str, tuple[list[bytes], list[bytes], bytes]] = {
    "SET": ([], [VALUE], b"+OK\r\n"),
    "GET": ([], [], VALUE_REPLY),
    "EVAL": ([SCRIPT, b"1"], [VALUE], VALUE_REPLY),
}


def count_during(node: Node, command: str, request_count: int, idle_seconds: float) -> tuple[int, float]:
    """The instructions, and the seconds that they cover."""
    before, after, reply = COMMANDS[command]
    keys = (b"key:%08d" % (key % KEY_COUNT) for key in range(request_count))
    requests = [encode(command.encode(), *before, key, *after) for key in keys]
    with connect(node.port) as connection:
        control([node], "--zero")
        began = time.monotonic()
        for start in range(0, request_count, PIPELINE_LEN):
            pipeline = requests[start : start + PIPELINE_LEN]
            expected = reply * len(pipeline)
            if (replies := exchange(connection, b"".join(pipeline), expected.count(b"\n"))) != expected:
                sys.exit(f"bench: {command} was answered with {replies[:100]!r}")
        time.sleep(idle_seconds)
        control([node], "--dump")
        seconds = time.monotonic() - began
    path = next(node.place.parent.glob(f"dump.{node.process.pid}.*"))
    if not (total := re.search(r"(?m)^totals: (\d+)", path.read_text())):
        sys.exit(f"bench: {path} has no total")
    path.unlink()
    return int(total[1]), seconds


def measure(node: Node, command: str, request_count: int) -> float:
    busy, busy_seconds = count_during(node, command, request_count, 0)
    idle, idle_seconds = count_during(node, command, 0, 1)
    return (busy - idle * busy_seconds / idle_seconds) / request_count


def main() -> None:
    parser = make_parser(__doc__, port=7790)
    parser.add_argument("--before", type=program, required=True, help="the build to compare with")
    parser.add_argument("--requests", type=int, default=50_000, help="in each round; default: %(default)s")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    options = parser.parse_args()
    rows = []
    with launcher() as launch:
        host = (LOOPBACK, [*CALLGRIND.split(), f"--callgrind-out-file={launch.directory}/dump.%p"])
        builds = enumerate({"before": options.before, "after": options.kvorum}.items(), options.port)
        nodes = {name: launch.kvorum(binary, port, 1, FLAGS, [host])[0] for port, (name, binary) in builds}
        control(list(nodes.values()), "--instr=on")
        for node in nodes.values():
            count_during(node, "SET", KEY_COUNT, 0)
        for command in COMMANDS:
            slices = {name: partial(measure, node, command, options.requests) for name, node in nodes.items()}
            counts = interleave(slices, options.rounds)
            cells = [f"{statistics.median(own):.0f} ({min(own):.0f} to {max(own):.0f})" for own in counts.values()]
            change = statistics.median(counts["after"]) / statistics.median(counts["before"]) - 1
            rows.append([command, *cells, f"{100 * change:+.2f} %"])
    print_table(["Instructions per request", "Before (lowest to highest)", "After", "Change"], rows)


if __name__ == "__main__":
    main()
