"""The servers of bench/hit_ratio/run, and the cache-aside client that replays a trace against them."""

import contextlib
import random
import socket
import sys
import time
from collections.abc import Iterator

from harness.client import encode
from harness.nodes import Node, launcher

from hit_ratio.traces import KEY_BYTES, KEY_PREFIX, Trace, key_name

# How long a request may go unanswered, through a failover for example.
OUTAGE_SECONDS_MAX = 60
RETRIED_ERRORS = (b"-MOVED", b"-CLUSTERDOWN", b"-TRYAGAIN", b"-LOADING")
# One group, so that a single connection serves all keys and a failover affects all of them.
KVORUM_FLAGS = ["--appendfsync", "no", "--groups", "1", "--http-port", "0"]
# Latency histograms are allocated on a command's first use, and would come out of the data's budget.
PEER_FLAGS = ["--latency-tracking", "no"]
PROTECTED_VALUE_BYTES = 100
PROTECTED_BATCH = 500


class Cache:
    """A server, or the nodes of a cluster with one group, and a client that follows its leader."""

    def __init__(self, nodes: list[Node], batch: int) -> None:
        self.nodes = {node.port: node for node in nodes}
        self.batch = batch
        self.port = nodes[0].port
        self.connect()

    def connect(self) -> None:
        self.socket = socket.create_connection(("127.0.0.1", self.port), OUTAGE_SECONDS_MAX)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb", 1 << 16)

    def close(self) -> None:
        self.reader.close()
        self.socket.close()

    def pipeline(self, requests: list[bytes]) -> list[bytes | None]:
        """The replies: a string's bytes, None for a null, else the line. Sends again what a node has turned away."""
        replies: list[bytes | None] = [None] * len(requests)
        waiting = list(range(len(requests)))
        deadline = time.monotonic() + OUTAGE_SECONDS_MAX
        while True:
            self.socket.sendall(b"".join([requests[index] for index in waiting]))
            refused, error = [], b""
            for index in waiting:
                line = self.reader.readline()
                if line.startswith(b"$"):
                    length = int(line[1:])
                    replies[index] = None if length < 0 else self.reader.read(length + 2)[:-2]
                elif line.startswith((b"+", b":")):
                    replies[index] = line[1:-2]
                elif line.startswith(RETRIED_ERRORS) and time.monotonic() < deadline:
                    refused.append(index)
                    error = line
                else:
                    answer = line.decode(errors="replace").strip() or "the connection was closed"
                    sys.exit(f"bench: port {self.port} answered {requests[index][:60]!r} with: {answer}")
            if not refused:
                return replies
            waiting = refused
            time.sleep(0.05)
            # For a moment after a kill, the other nodes still name the dead leader.
            if error.startswith(b"-MOVED") and (port := int(error.rsplit(b":", 1)[1])) in self.nodes:
                self.move_to(port)

    def move_to(self, port: int) -> None:
        self.close()
        self.port = port
        self.connect()

    def call(self, *words: str) -> str:
        return (self.pipeline([encode(*map(str.encode, words))])[0] or b"").decode()

    def info(self, section: str) -> dict[str, str]:
        return dict(line.split(":", 1) for line in self.call("INFO", section).splitlines() if ":" in line)

    def used_memory(self) -> int:
        return int(self.info("memory")["used_memory"])

    def empty_memory(self) -> int:
        """`used_memory` without data, after this client's buffers have grown to hold a batch."""
        self.pipeline([encode(b"SET", b"warm-up", bytes(512))] * self.batch)
        self.pipeline([encode(b"GET", b"warm-up")] * self.batch)
        self.call("DEL", "warm-up")
        return self.used_memory()

    def limit(self, budget: int) -> int:
        """Leaves an empty cache `budget` bytes for data. Returns what it uses while empty."""
        empty = self.empty_memory()
        self.call("CONFIG", "SET", "maxmemory", str(empty + budget))
        return empty

    def add_protected(self, count: int) -> None:
        """Makes the traces' keys the cache, under the policy that the server has, and stores other keys beside them."""
        policy = self.info("memory")["maxmemory_policy"]
        self.call("CONFIG", "SET", "evict-only", KEY_PREFIX.decode(), "evict-only-policy", policy)
        for start in range(0, count, PROTECTED_BATCH):
            numbers = range(start, min(count, start + PROTECTED_BATCH))
            self.pipeline([encode(b"SET", b"session:%d" % number, bytes(PROTECTED_VALUE_BYTES)) for number in numbers])
        # The server would count this connection's grown buffers as used, and give them to the cache later.
        self.move_to(self.port)

    def store(self, trace: Trace, keys: list[int]) -> None:
        self.pipeline([encode(b"SET", key_name(key), bytes(trace.value_bytes[key])) for key in keys])

    def replay(self, trace: Trace, requests: list[int]) -> int:
        """Returns the number of misses.

        A batch's GETs are pipelined, and then the SETs of its misses. A key that a batch repeats must not miss twice,
        so its further GETs are sent after those SETs, with the next batch.
        """
        gets = [encode(b"GET", key_name(key)) for key in range(len(trace.value_bytes))]
        misses = 0
        repeats: list[int] = []
        # The last batch is empty, and sends the last repeats.
        for start in range(0, len(requests) + self.batch, self.batch):
            asked, repeats = repeats, []
            seen: set[int] = set()
            for key in requests[start : start + self.batch]:
                (repeats if key in seen else asked).append(key)
                seen.add(key)
            replies = self.pipeline([gets[key] for key in asked])
            missed = list(dict.fromkeys(key for key, reply in zip(asked, replies, strict=True) if reply is None))
            if missed:
                misses += len(missed)
                self.store(trace, missed)
        return misses

    def overhead_per_key(self, trace: Trace, budget: int) -> float:
        """What an empty cache without a limit charges beyond name and value, for a sample of `budget` bytes."""
        empty = self.empty_memory()
        sample: list[int] = []
        payload = 0
        for key in random.Random(0).sample(range(len(trace.value_bytes)), len(trace.value_bytes)):
            sample.append(key)
            payload += KEY_BYTES + trace.value_bytes[key]
            if payload >= budget:
                break
        for start in range(0, len(sample), self.batch):
            self.store(trace, sample[start : start + self.batch])
        return (self.used_memory() - empty - payload) / len(sample)

    def kill_leader(self) -> None:
        # A read takes the connection to the leader.
        self.call("GET", "absent")
        self.nodes.pop(self.port).kill()
        self.move_to(next(iter(self.nodes)))


@contextlib.contextmanager
def running(program: str, policy: str, port: int, batch: int, kvorum_nodes: int = 0) -> Iterator[Cache]:
    """A new and empty Valkey or Redis, or that many Kvorum nodes."""
    flags = [*(KVORUM_FLAGS if kvorum_nodes else PEER_FLAGS), "--maxmemory-policy", policy]
    with launcher() as launch:
        if kvorum_nodes:
            nodes = launch.kvorum(program, port, kvorum_nodes, flags)
        else:
            nodes = [launch.valkey(program, port, flags)]
        with contextlib.closing(Cache(nodes, batch)) as cache:
            yield cache
