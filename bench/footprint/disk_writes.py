"""Counts the bytes that a node writes to its disk for each byte that it logs, with data that is larger than its log.

One node with one group is filled, and random keys are then overwritten until it has logged several times its data. The
load pauses for each snapshot, so that the count does not depend on the speed of the machine or the build. Measuring
begins and ends with a snapshot. The kernel counts the bytes (`write_bytes` in /proc/PID/io), so TMPDIR must be on a
disk.
"""


import argparse
import itertools
import random
import re
import time
import urllib.request
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from harness.client import connect, encode, exchange
from harness.nodes import HTTP_PORT_OFFSET, MB, Node, cluster
from harness.options import make_parser

VALUE_BYTES = 10_000
PIPELINE = 25
# A node checks ten times a second whether a snapshot is due.
CHECK_SECONDS = 0.15


@dataclass(frozen=True)
class Counts:
    logged_bytes: int
    disk_bytes: int
    snapshot_sizes: list[int]


def write(node: Node, keys: Iterable[int]) -> None:
    """Sets the keys, and waits for the snapshot that this may have caused."""
    value = random.randbytes(VALUE_BYTES)
    requests = (encode(b"SET", b"key:%08d" % key, value) for key in keys)
    with connect(node.port) as connection:
        while pipeline := list(itertools.islice(requests, PIPELINE)):
            replies = exchange(connection, b"".join(pipeline), len(pipeline))
            assert replies == b"+OK\r\n" * len(pipeline), replies
    time.sleep(CHECK_SECONDS)
    while any(node.place.glob("groups/*/*.tmp")):
        time.sleep(CHECK_SECONDS)


def read_counts(node: Node) -> Counts:
    with urllib.request.urlopen(f"http://{node.host}:{node.port + HTTP_PORT_OFFSET}/metrics") as response:
        logged = re.findall(r"^kvorum_log_write_bytes_total (\d+)", response.read().decode(), re.M)
    written = re.findall(r"^write_bytes: (\d+)", Path(f"/proc/{node.process.pid}/io").read_text(), re.M)
    sizes = re.findall(r"wrote a snapshot group=1 bytes=(\d+)", node.log.read_text())
    return Counts(int(logged[0]), int(written[0]), [int(size) for size in sizes])


def measure(options: argparse.Namespace, node: Node) -> None:
    limit_count = options.limit_mb * MB // VALUE_BYTES
    key_count = options.ratio * limit_count

    def overwrite_until_snapshot() -> Counts:
        snapshot_count = len(read_counts(node).snapshot_sizes)
        while len((counts := read_counts(node)).snapshot_sizes) == snapshot_count:
            write(node, random.choices(range(key_count), k=limit_count // 4))
        return counts

    write(node, range(key_count))
    first = last = overwrite_until_snapshot()
    while last.logged_bytes - first.logged_bytes < options.rounds * key_count * VALUE_BYTES:
        last = overwrite_until_snapshot()
    logged, sizes = last.logged_bytes - first.logged_bytes, last.snapshot_sizes[len(first.snapshot_sizes) :]
    print(f"{logged / MB:.0f} MB logged, {len(sizes)} snapshots of {sizes[-1] / MB:.0f} MB")
    print(f"snapshot bytes per logged byte: {sum(sizes) / logged:.2f}")
    print(f"disk bytes per logged byte: {(last.disk_bytes - first.disk_bytes) / logged:.2f}")


def main() -> None:
    parser = make_parser(__doc__, port=7680)
    parser.add_argument("--limit-mb", type=int, default=4, help="the node's log-bytes-max")
    parser.add_argument("--ratio", type=int, default=12, help="of the data to that limit")
    parser.add_argument("--rounds", type=int, default=2, help="how many times the size of the data is logged")
    options = parser.parse_args()
    flags = f"--groups 1 --log-bytes-max {options.limit_mb}mb --log-segment-bytes {options.limit_mb}mb"
    with cluster(options.kvorum, options.port, 1, flags.split()) as [node]:
        measure(options, node)


if __name__ == "__main__":
    main()
