"""The parts without a library beside them: a tag query beside HGETALL, and indexed beside plain HSETs."""

import itertools
import random
import socket
import statistics
import sys
import time
from functools import partial

from harness.client import encode
from harness.rounds import interleave, print_table, ratio

from search.node import Server, Timing

SCHEMA = "email TAG age NUMERIC"
SAMPLE_COUNT = 50_000
# How many lookups are sent between two looks at the clock.
BATCH_SIZE = 500
VOCABULARY_SIZE = 20_000
DIMENSIONS = 384


def hset(number: int, *more: bytes) -> bytes:
    fields = [b"email", b"user%08d" % number, b"age", b"%d" % (18 + number % 70), b"name", b"Person %08d" % number]
    return encode(b"HSET", b"doc:%08d" % number, *fields, *more)


class Lookups:
    """Reads of random hashes. The keys and values have fixed lengths, so all replies are equally long."""

    def __init__(self, server: Server, words: list[bytes], numbers: list[int]) -> None:
        self.server = server
        requests = [encode(*words[:-1], words[-1] % number) for number in numbers]
        reply = server.stream(requests[0])
        if b"Person %08d" % numbers[0] not in reply:
            sys.exit(f"search: {words[0]!r} answered {reply[:100]!r}")
        self.reply_size = len(reply)
        self.batches = itertools.cycle([requests[at : at + BATCH_SIZE] for at in range(0, len(requests), BATCH_SIZE)])

    def one_at_a_time(self) -> None:
        connection = self.server.connection
        for request in next(self.batches):
            connection.sendall(request)
            reply = connection.recv(self.reply_size, socket.MSG_WAITALL)
            if len(reply) != self.reply_size:
                sys.exit(f"search: a lookup answered {reply!r}")

    def pipelined(self) -> None:
        if len(replies := self.server.stream(b"".join(next(self.batches)))) != BATCH_SIZE * self.reply_size:
            sys.exit(f"search: lookups answered {replies[:100]!r}")


def measure_tags(server: Server, timing: Timing, count: int) -> None:
    """Costs are the node's CPU time, so the client's share of a round trip does not bring the ratio closer to 1."""
    server.reset(SCHEMA)
    server.expect(b"".join(map(hset, range(count))), b":3\r\n" * count)
    server.expect_documents(count)
    server.wait_until_idle()
    numbers = random.Random(1).choices(range(count), k=SAMPLE_COUNT)
    sides = {
        "search": Lookups(server, [b"FT.SEARCH", b"index", b"@email:{user%08d}"], numbers),
        "read": Lookups(server, [b"HGETALL", b"doc:%08d"], numbers),
    }
    rows = []
    for title, method in [("One at a time", Lookups.one_at_a_time), ("Pipelined", Lookups.pipelined)]:
        works = {name: partial(method, side) for name, side in sides.items()}
        slices = {name: partial(timing.rate, work, BATCH_SIZE, server.cpu_seconds) for name, work in works.items()}
        rates = interleave(slices, timing.rounds)
        costs = [f"{1e6 / statistics.median(rates[name]):.2f}" for name in sides]
        rows.append([title, *costs, str(ratio(rates["read"], rates["search"]))])
    print_table([f"CPU µs to read one of {count:,} hashes", "Tag query", "HGETALL", "Ratio"], rows)
    print(f"The index of a tag and a number has {server.index_bytes() / count:.0f} bytes per hash.\n", flush=True)


def write_rate(server: Server, schema: str | None, requests: bytes, count: int, field_count: int) -> float:
    server.reset(schema)
    replies, start = b":%d\r\n" % field_count * count, time.perf_counter()
    server.expect(requests, replies)
    if schema:
        server.expect_documents(count)
    return count / (time.perf_counter() - start)


def measure_writes(server: Server, timing: Timing, count: int) -> None:
    """Each slice writes new keys to an empty node, in one pipeline."""
    draws = random.Random(1)
    words = ["".join(draws.choices("abcdefghijklmnopqrstuvwxyz", k=7)) for _ in range(VOCABULARY_SIZE)]
    zipf = list(itertools.accumulate(1 / rank for rank in range(1, VOCABULARY_SIZE + 1)))
    texts = [" ".join(draws.choices(words, cum_weights=zipf, k=10)).encode() for _ in range(count // 2)]
    # With bytes below 64, every FLOAT32 is finite.
    finite = bytes(byte % 64 for byte in range(256))
    vectors = [draws.randbytes(4 * DIMENSIONS).translate(finite) for _ in range(count // 4)]
    flat = f"more VECTOR FLAT 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC IP"
    loads: list[tuple[str, str, list[list[bytes]]]] = [
        ("A tag and a number", SCHEMA, [[]] * count),
        ("Also ten words of text", f"{SCHEMA} more TEXT", [[b"more", text] for text in texts]),
        ("Also a FLAT vector", f"{SCHEMA} {flat}", [[b"more", vector] for vector in vectors]),
    ]
    rows = []
    for title, schema, additions in loads:
        requests = b"".join(hset(number, *more) for number, more in enumerate(additions))
        load = (requests, len(additions), 3 + len(additions[0]) // 2)
        indexed, plain = (partial(write_rate, server, each, *load) for each in (schema, None))
        slices = {"indexed": indexed, "plain": plain}
        rates = interleave(slices, timing.rounds)
        medians = [f"{statistics.median(each):,.0f}" for each in rates.values()]
        rows.append([title, *medians, str(ratio(rates["indexed"], rates["plain"]))])
    print_table(["HSETs per second", "Indexed", "Without an index", "Ratio"], rows)
