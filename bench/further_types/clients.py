"""The load generator of bench/further_types/run.

It sends prepared requests, since redis-benchmark can neither order the times of a series nor skew its items.
"""

import select
import socket
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from search.node import SILENT_SECONDS_MAX, Server

CLIENTS = 50
DEPTH = 16
# The number of requests that gives each client one pipeline.
WAVE = CLIENTS * DEPTH


@dataclass(frozen=True)
class Load:
    """For each client, its pipelines. `success` occurs once in each good reply, and in no other reply."""

    pipelines: list[list[bytes]]
    success: bytes

    @staticmethod
    def of(requests: list[bytes], success: bytes) -> "Load":
        """Request n goes to client n % CLIENTS. A last incomplete wave is left out."""
        starts = range(0, len(requests) - WAVE + 1, WAVE)
        pipelines = [[b"".join(requests[at + n : at + WAVE : CLIENTS]) for at in starts] for n in range(CLIENTS)]
        return Load(pipelines, success)

    def waves(self, part: slice) -> "Load":
        return Load([each[part] for each in self.pipelines], self.success)


@dataclass(frozen=True)
class Slice:
    rate: float
    # The server's CPU time as a share of the slice. Much less than 1 means that something else has limited the rate.
    busy: float


@contextmanager
def clients(server: Server) -> Iterator[list[socket.socket]]:
    with ExitStack() as stack:
        address = server.connection.getpeername()
        connections = [stack.enter_context(socket.create_connection(address)) for _ in range(CLIENTS)]
        for connection in connections:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        yield connections


def send(connections: list[socket.socket], load: Load) -> None:
    """Each client sends its next pipeline when the whole last one has succeeded. An error reply ends the run."""
    states = {each.fileno(): (each, iter(own)) for each, own in zip(connections, load.pipelines, strict=True)}
    # These start with the byte before the replies, so that every error follows a line feed.
    replies = dict.fromkeys(states, b"\n")
    with select.epoll() as poll:
        for connection, unsent in states.values():
            poll.register(connection, select.EPOLLIN)
            connection.sendall(next(unsent))
        busy_count = len(states)
        while busy_count:
            if not (events := poll.poll(SILENT_SECONDS_MAX)):
                sys.exit(f"further_types: expected {load.success!r}, got {max(replies.values(), key=len)[:200]!r}")
            for descriptor, _ in events:
                connection, unsent = states[descriptor]
                received = replies[descriptor] + (more := connection.recv(1 << 14))
                if not more or b"\n-" in received:
                    error = received.partition(b"\n-")[2][:100] or "the server closed the connection"
                    sys.exit(f"further_types: a request failed: {error!r}")
                if received.count(load.success) == DEPTH:
                    received = received[-1:]
                    if pipeline := next(unsent, None):
                        connection.sendall(pipeline)
                    else:
                        busy_count -= 1
                replies[descriptor] = received


def measure(server: Server, load: Load) -> Slice:
    """The first fifth of the load is not timed: it fills new keys and the connections' buffers."""
    wave_count = len(load.pipelines[0])
    warm_count = wave_count // 5
    timed = load.waves(slice(warm_count, None))
    with clients(server) as connections:
        if warm_count:
            send(connections, load.waves(slice(warm_count)))
        before, start = server.cpu_seconds(), time.perf_counter()
        send(connections, timed)
        seconds = time.perf_counter() - start
        return Slice((wave_count - warm_count) * WAVE / seconds, (server.cpu_seconds() - before) / seconds)
