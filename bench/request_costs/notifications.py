"""Compares two builds in their rate of SETs while a subscriber at a proxy hears all keyspace notifications.

Each build has three nodes in plain mode and a proxy, with `notify-keyspace-events KEA`. redis-benchmark's 50 clients
write at the leader. A run ends when the subscriber has both notifications of every SET.
"""

import socket
import statistics
import subprocess
import sys
import time
from functools import partial

from harness.client import LOOPBACK, ask, connect, encode
from harness.nodes import Node, launcher, wait_until_ready
from harness.options import make_parser, program
from harness.rounds import interleave, print_table, ratio

FLAGS = ["--cluster-enabled", "no", "--notify-keyspace-events", "KEA"]
PORTS_PER_BUILD = 30
NOTIFICATIONS_PER_SET = 2
# A message to a pattern has one array header of four elements. No key or channel of the load has this byte pair.
MESSAGE_START = b"*4"
# For each depth of the pipeline, the SETs of one run.
REQUEST_COUNTS = {1: 50_000, 16: 400_000}


def hear(subscriber: socket.socket, message_count: int) -> None:
    last = b""
    while message_count > 0:
        if not (received := subscriber.recv(1 << 20)):
            sys.exit("bench: the subscriber was closed")
        message_count -= (last + received).count(MESSAGE_START)
        last = received[-1:]
    if message_count:
        sys.exit(f"bench: the subscriber got {-message_count} messages too many")


def measure(nodes: list[Node], proxy: Node, depth: int) -> float:
    leader = next(node for node in nodes if "role=leader" in ask(node.port, "INFO everything"))
    count = REQUEST_COUNTS[depth]
    load = f"-h {LOOPBACK} -p {leader.port} -c 50 -P {depth} -n {count} -r 100000 -d 64 -t set"
    with connect(proxy.port) as subscriber:
        subscriber.sendall(encode(b"PSUBSCRIBE", b"__key*__:*"))
        subscriber.recv(1024)
        began = time.monotonic()
        with subprocess.Popen(["redis-benchmark", *load.split()], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL):
            hear(subscriber, NOTIFICATIONS_PER_SET * count)
            return count / (time.monotonic() - began)


def main() -> None:
    parser = make_parser(__doc__, port=7800)
    parser.add_argument("--before", type=program, required=True, help="the build to compare with")
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    options = parser.parse_args()
    rows = []
    with launcher() as launch:
        sites = {}
        for number, (name, binary) in enumerate({"before": options.before, "after": options.kvorum}.items()):
            port = options.port + number * PORTS_PER_BUILD
            nodes = launch.kvorum(binary, port, 3, FLAGS)
            sites[name] = (nodes, launch.proxy(binary, port + len(nodes), nodes))
            wait_until_ready([*nodes, sites[name][1]])
        for depth in REQUEST_COUNTS:
            slices = {name: partial(measure, nodes, proxy, depth) for name, (nodes, proxy) in sites.items()}
            interleave(slices, 1)
            rates = interleave(slices, options.rounds)
            medians = [f"{statistics.median(own):,.0f}" for own in rates.values()]
            rows.append([f"SET P={depth}", *medians, str(ratio(rates["after"], rates["before"]))])
    print_table(["Load", "Before, requests/s", "After", "Ratio (lowest to highest)"], rows)


if __name__ == "__main__":
    main()
