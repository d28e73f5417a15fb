"""The traces that bench/hit_ratio/run replays, and the exact LRU cache that the servers are compared with."""

import itertools
import lzma
import random
import sys
from collections import OrderedDict
from dataclasses import dataclass
from pathlib import Path

KEY_BYTES = 16
KEY_PREFIX = b"key:"
VALUE_BYTES_MAX = 16 << 20

ZIPF_KEYS = 50_000
ZIPF_EXPONENT = 0.9
ZIPF_VALUE_BYTES = (64, 128, 256, 512, 1024)
# Each round is this many Zipf requests, then a scan of keys that are never requested again.
ZIPF_ROUNDS = 10
ZIPF_ROUND_REQUESTS = 36_000
ZIPF_SCAN_KEYS = 4_000


@dataclass
class Trace:
    """Keys are numbered from 0."""

    name: str
    requests: list[int]
    value_bytes: list[int]

    def footprint(self) -> int:
        """The bytes of all distinct keys and their values, without any server's overhead."""
        return sum(self.value_bytes) + KEY_BYTES * len(self.value_bytes)


def key_name(key: int) -> bytes:
    return b"%b%0*d" % (KEY_PREFIX, KEY_BYTES - len(KEY_PREFIX), key)


def read_trace(path: Path) -> Trace:
    """Each line is `KEY VALUE-BYTES`. A key keeps the size of its first request."""
    trace = Trace(path.name.removesuffix(".xz").removesuffix(".txt"), [], [])
    numbers: dict[bytes, int] = {}
    try:
        with lzma.open(path) if path.suffix == ".xz" else path.open("rb") as lines:
            for line_number, line in enumerate(lines, 1):
                match line.split():
                    case []:
                        pass
                    case [key, size] if size.isdigit() and int(size) <= VALUE_BYTES_MAX:
                        if key not in numbers:
                            numbers[key] = len(numbers)
                            trace.value_bytes.append(int(size))
                        trace.requests.append(numbers[key])
                    case _:
                        sys.exit(f"bench: {path}:{line_number}: expected a key and a size of 0 to {VALUE_BYTES_MAX}")
    except (OSError, EOFError, lzma.LZMAError) as error:
        sys.exit(f"bench: {path}: {error}")
    if not trace.requests:
        sys.exit(f"bench: {path} has no requests")
    return trace


def zipf_trace(seed: int) -> Trace:
    generator = random.Random(seed)
    weights = list(itertools.accumulate(rank**-ZIPF_EXPONENT for rank in range(1, ZIPF_KEYS + 1)))
    scanned = itertools.count(ZIPF_KEYS)
    drawn: list[int] = []
    for _ in range(ZIPF_ROUNDS):
        drawn += generator.choices(range(ZIPF_KEYS), cum_weights=weights, k=ZIPF_ROUND_REQUESTS)
        drawn += itertools.islice(scanned, ZIPF_SCAN_KEYS)
    numbers: dict[int, int] = {}
    requests = [numbers.setdefault(key, len(numbers)) for key in drawn]
    return Trace("zipf-with-scans", requests, generator.choices(ZIPF_VALUE_BYTES, k=len(numbers)))


def exact_lru(trace: Trace, budget: int, overhead: float) -> tuple[int, int]:
    """The misses and the final number of keys, if a key costs its name, its value and `overhead` bytes."""
    cache: OrderedDict[int, float] = OrderedDict()
    used, misses = 0.0, 0
    for key in trace.requests:
        if key in cache:
            cache.move_to_end(key)
            continue
        misses += 1
        cost = KEY_BYTES + trace.value_bytes[key] + overhead
        if cost <= budget:
            cache[key] = cost
            used += cost
            while used > budget:
                used -= cache.popitem(last=False)[1]
    return misses, len(cache)
