"""The node that is measured, a client that does not limit its rate, and timed slices."""

import os
import re
import select
import socket
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from harness.client import encode
from harness.nodes import Node, cluster, wait_for

# Ends every pipeline, so that the client need not parse replies while the clock runs.
PING, PONG = encode(b"PING"), b"+PONG\r\n"
SILENT_SECONDS_MAX = 120
CATCH_UP_SECONDS_MAX = 3600
BACKLOGS = ["search_backlog_keys", "search_backlog_key_slots", "search_unlinked_vectors"]


def command(text: str) -> bytes:
    return encode(*text.encode().split())


class Server:
    def __init__(self, node: Node, connection: socket.socket) -> None:
        self.node, self.connection = node, connection

    def stream(self, requests: bytes) -> bytes:
        """Sends a pipeline of any length as fast as the node takes it, and returns the replies unparsed."""
        connection, replies = self.connection, bytearray()
        unsent = [memoryview(requests), memoryview(PING)]
        while not replies.endswith(PONG):
            readable, writable, _ = select.select([connection], [connection] if unsent else [], [], SILENT_SECONDS_MAX)
            if writable:
                unsent[0] = unsent[0][connection.send(unsent[0][: 1 << 20]) :]
                unsent = [part for part in unsent if part]
            if readable and (more := connection.recv(1 << 18)):
                replies += more
            elif readable or not writable:
                sys.exit("search: the node closed the connection or stopped answering")
        return bytes(replies[: -len(PONG)])

    def expect(self, requests: bytes, expected: bytes) -> None:
        if (replies := self.stream(requests)) != expected:
            error = re.search(rb"(?m)^-[A-Z].*", replies)
            sys.exit(f"search: expected {expected[:100]!r}, got {error[0] if error else replies[:100]!r}")

    def figures(self, *names: str) -> list[int]:
        text = self.stream(command("INFO search")).decode()
        return [int(re.findall(rf"(?m)^{name}:(\d+)", text)[0]) for name in names]

    def index_bytes(self) -> int:
        return self.figures("search_used_memory_indexes")[0]

    def cpu_seconds(self) -> float:
        return self.node.cpu_seconds()

    def expect_documents(self, count: int) -> None:
        """A search waits until the index has every acknowledged write."""
        self.expect(command("FT.SEARCH index * LIMIT 0 0 TIMEOUT 30000"), b"*1\r\n:%d\r\n" % count)

    def wait_until_linked(self) -> None:
        if not wait_for(lambda: not any(self.figures(*BACKLOGS)), CATCH_UP_SECONDS_MAX):
            sys.exit("search: the index did not catch up")

    def wait_until_idle(self) -> None:
        """Freeing memory and mending a graph go on in the background, and would slow the next slice."""

        def is_idle() -> bool:
            before = self.cpu_seconds()
            time.sleep(0.2)
            return self.cpu_seconds() - before < 0.015

        if not wait_for(is_idle, SILENT_SECONDS_MAX):
            sys.exit("search: the node did not become idle")

    def reset(self, schema: str | None) -> None:
        """Leaves no keys, and an empty index of the keys `doc:*` if there is a schema."""
        self.expect(command("FLUSHALL"), b"+OK\r\n")
        if schema:
            self.expect(command(f"FT.CREATE index ON HASH PREFIX 1 doc: SCHEMA {schema}"), b"+OK\r\n")
            self.expect_documents(0)
        self.wait_until_idle()


@contextmanager
def server(binary: str, port: int, storage: str) -> Iterator[Server]:
    """One node with one group. All its threads share one core, and this process keeps to the other cores."""
    cores = os.sched_getaffinity(0)
    if len(cores) < 2:
        sys.exit("search: this needs two cores")
    flags = ["--cluster-enabled", "no", "--threads", "1", "--storage", storage]
    os.sched_setaffinity(0, {max(cores)})
    try:
        with (
            cluster(binary, port, 1, flags) as [node],
            socket.create_connection(("127.0.0.1", port), timeout=SILENT_SECONDS_MAX) as connection,
        ):
            os.sched_setaffinity(0, cores - {max(cores)})
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            yield Server(node, connection)
    finally:
        os.sched_setaffinity(0, cores)


@dataclass(frozen=True)
class Timing:
    rounds: int
    seconds: float

    def rate(self, work: Callable[[], object], count: int, clock: Callable[[], float] = time.perf_counter) -> float:
        """Repeats `work`, which makes `count` requests, for one slice. Returns the requests per second of `clock`."""
        end, start, total = time.monotonic() + self.seconds, clock(), 0
        while time.monotonic() < end or clock() == start:
            work()
            total += count
        return total / (clock() - start)
