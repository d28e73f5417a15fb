#!/usr/bin/env python3
"""Counts the bytes that a node writes to its disk for each byte that it logs, with data that is larger than its log.

One node with one group is filled, and random keys are then overwritten until it has logged several times its data. The
load pauses for each snapshot, so that the count does not depend on the speed of the machine or the build. Measuring
begins and ends with a snapshot. The kernel counts the bytes (`write_bytes` in /proc/PID/io), so TMPDIR must be on a
disk. It needs redis-cli.
"""

# mypy: allow-untyped-calls

import argparse
import os
import random
import re
import socket
import tempfile
import time
import urllib.request
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from systems import start_kvorum

MB = 1 << 20
VALUE_BYTES = 10_000
PIPELINE = 25
# A node checks ten times a second whether a snapshot is due.
CHECK_SECONDS = 0.15


@dataclass(frozen=True)
class Counts:
    logged_bytes: int
    disk_bytes: int
    snapshot_sizes: list[int]


class Node:
    def __init__(self, options: argparse.Namespace, directory: str) -> None:
        flags = f"--groups 1 --log-bytes-max {options.limit_mb}mb --log-segment-bytes {options.limit_mb}mb"
        self.system = start_kvorum(options.kvorum, directory, options.port, flags.split(), 1)
        self.directory = Path(directory)
        self.connection = socket.create_connection(("127.0.0.1", options.port)).makefile("rwb")

    def write(self, keys: Iterable[int]) -> None:
        """Sets the keys, and waits for the snapshot that this may have caused."""
        names, value = [b"key:%08d" % key for key in keys], random.randbytes(VALUE_BYTES)
        for first in range(0, len(names), PIPELINE):
            pipeline = names[first : first + PIPELINE]
            for name in pipeline:
                self.connection.write(b"*3\r\n$3\r\nSET\r\n$12\r\n%b\r\n$%d\r\n%b\r\n" % (name, len(value), value))
            self.connection.flush()
            replies = {self.connection.readline() for _ in pipeline}
            assert replies == {b"+OK\r\n"}, replies
        time.sleep(CHECK_SECONDS)
        while any(self.directory.glob("*/groups/*/*.tmp")):
            time.sleep(CHECK_SECONDS)

    def counts(self) -> Counts:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.system.port + 1000}/metrics") as response:
            logged = re.findall(r"^kvorum_log_write_bytes_total (\d+)", response.read().decode(), re.M)
        written = re.findall(r"^write_bytes: (\d+)", Path(f"/proc/{self.system.processes[0].pid}/io").read_text(), re.M)
        log = (self.directory / f"kvorum-{self.system.port}.log").read_text()
        sizes = re.findall(r"wrote a snapshot group=1 bytes=(\d+)", log)
        return Counts(int(logged[0]), int(written[0]), [int(size) for size in sizes])


def measure(options: argparse.Namespace, node: Node) -> None:
    limit_count = options.limit_mb * MB // VALUE_BYTES
    key_count = options.ratio * limit_count

    def overwrite_until_snapshot() -> Counts:
        snapshot_count = len(node.counts().snapshot_sizes)
        while len((counts := node.counts()).snapshot_sizes) == snapshot_count:
            node.write(random.choices(range(key_count), k=limit_count // 4))
        return counts

    node.write(range(key_count))
    first = last = overwrite_until_snapshot()
    while last.logged_bytes - first.logged_bytes < options.rounds * key_count * VALUE_BYTES:
        last = overwrite_until_snapshot()
    logged, sizes = last.logged_bytes - first.logged_bytes, last.snapshot_sizes[len(first.snapshot_sizes) :]
    print(f"{logged / MB:.0f} MB logged, {len(sizes)} snapshots of {sizes[-1] / MB:.0f} MB")
    print(f"snapshot bytes per logged byte: {sum(sizes) / logged:.2f}")
    print(f"disk bytes per logged byte: {(last.disk_bytes - first.disk_bytes) / logged:.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kvorum", default="target/release/kvorum", metavar="BINARY", type=os.path.abspath)
    parser.add_argument("--port", type=int, default=7680)
    parser.add_argument("--limit-mb", type=int, default=4, help="the node's log-bytes-max")
    parser.add_argument("--ratio", type=int, default=12, help="of the data to that limit")
    parser.add_argument("--rounds", type=int, default=2, help="how many times the size of the data is logged")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        node = Node(options, directory)
        try:
            measure(options, node)
        finally:
            node.system.stop()


if __name__ == "__main__":
    main()
