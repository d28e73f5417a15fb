"""Sketches, time series, vector sets and CL.THROTTLE on one node in memory storage, beside Redis 8.8.

Both servers keep to one core and the 50 clients to another, with pipelines of 16. Prints the medians of interleaved
rounds. "Busy" is the server's share of its core: well below 100 %, the clients or another process limited the rate.

writes    CF.ADD, CMS.INCRBY, TOPK.ADD, TDIGEST.ADD and TS.ADD beside their modules, or else beside Kvorum's HSET.
bytes     Bytes per sample of a series with a sample every 10 seconds, by MEMORY USAGE.
vectors   VADD, and VSIM's rate and recall with default options. This needs bench/search/run's packages and embeddings.
throttle  CL.THROTTLE beside the same limiter as a script.
"""

import argparse
import itertools
import os
import random
import re
import statistics
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial

from harness.client import connect, encode
from harness.nodes import launcher
from harness.options import make_parser
from harness.rounds import interleave, print_table, ratio
from search.node import Server, command, server

from further_types.clients import CLIENTS, WAVE, Load, Slice, measure

PARTS = ["writes", "bytes", "vectors", "throttle"]
HEADS = ["Requests/s", "Busy", "Beside", "Requests/s", "Busy", "Ratio"]
# A multiple of CLIENTS, so that each series has one writer and gets its samples in order.
SERIES_COUNT = 20 * CLIENTS
START_MS, STEP_MS = 1_700_000_000_000, 10_000
# Fewer than the burst of LIMIT, so that every request is allowed and writes its key.
REQUESTS_PER_USER, LIMIT = 40, "99 100 60 1"
# The generic cell rate algorithm with CL.THROTTLE's arguments and reply. Times are in microseconds.
LIMITER = b"""
local limit, interval = ARGV[1] + 1, ARGV[3] * 1e6 / ARGV[2]
local clock = redis.call('TIME')
local now, tolerance = clock[1] * 1e6 + clock[2], limit * interval
local ahead = math.max((tonumber(redis.call('GET', KEYS[1])) or now) - now, 0)
local wanted, limited, retry = ahead + ARGV[4] * interval, 0, -1
if wanted > tolerance then
    limited, retry = 1, math.ceil((wanted - tolerance) / 1e6)
else
    ahead = wanted
    redis.call('SET', KEYS[1], now + ahead, 'PX', math.ceil(ahead / 1e3))
end
return {limited, limit, math.floor((tolerance - ahead) / interval), retry, math.ceil(ahead / 1e6)}
"""


@contextmanager
def redis_server(binary: str, port: int, modules: list[str], cores: set[int]) -> Iterator[Server]:
    flags = [word for module in modules for word in ("--loadmodule", os.path.abspath(module))]
    own_cores = os.sched_getaffinity(0)
    with launcher() as launch:
        os.sched_setaffinity(0, cores)
        node = launch.valkey(binary, port, flags)
        os.sched_setaffinity(0, own_cores)
        with connect(port) as connection:
            yield Server(node, connection)


def prepare(texts: Iterable[str], success: bytes) -> Load:
    return Load.of([command(text) for text in texts], success)


def from_new_keys(side: Server, creations: list[str], load: Load) -> Slice:
    side.expect(b"".join(map(command, ["FLUSHALL SYNC", *creations])), b"+OK\r\n" * (1 + len(creations)))
    return measure(side, load)


def compare(name: str, sides: dict[str, Callable[[], Slice]], rounds: int) -> list[list[str]]:
    """Returns a row for the first side beside each other one."""
    slices = interleave(sides, rounds)
    ours, *others = sides
    rates = {side: [each.rate for each in slices[side]] for side in sides}

    def cells(side: str) -> list[str]:
        return [f"{statistics.median(rates[side]):,.0f}", f"{statistics.median(s.busy for s in slices[side]):.0%}"]

    return [[name, *cells(ours), side, *cells(side), str(ratio(rates[ours], rates[side]))] for side in others]


def measure_writes(node: Server, redis: Server, given: argparse.Namespace) -> None:
    numbers, draws = range(given.requests), random.Random(1)
    # Zipf's law over a million items.
    items = [f"item:{int(1e6 ** draws.random())}" for _ in numbers]
    samples = (
        f"series:{n % SERIES_COUNT} {START_MS + n // SERIES_COUNT * STEP_MS} {draws.gauss(20, 0.5):.1f}"
        for n in numbers
    )
    # The commands that create the keys, the arguments of each write, and the sign of its success.
    writes: dict[str, tuple[list[str], Iterable[str], bytes]] = {
        "CF.ADD": ([f"CF.RESERVE key {2 * given.requests}"], (f"key item:{n}" for n in numbers), b":1\r"),
        "CMS.INCRBY": (["CMS.INITBYDIM key 2000 7"], (f"key {item} 1" for item in items), b"*1\r\n:"),
        "TOPK.ADD": (["TOPK.RESERVE key 50 2000 7 0.925"], (f"key {item}" for item in items), b"*1\r"),
        "TDIGEST.ADD": (["TDIGEST.CREATE key"], (f"key {draws.lognormvariate(3, 1):.3f}" for _ in numbers), b"+OK"),
        "TS.ADD": ([f"TS.CREATE series:{n} LABELS sensor {n}" for n in range(SERIES_COUNT)], samples, b":"),
    }
    hset = prepare((f"HSET hash:{n % 1000} field:{n // 1000 % 10} {n}" for n in numbers), b":")
    rows = []
    for name in given.writes:
        creations, arguments, success = writes[name]
        load = prepare((f"{name} {each}" for each in arguments), success)
        sides: dict[str, Callable[[], Slice]] = {"Kvorum": partial(from_new_keys, node, creations, load)}
        if given.timeseries if name == "TS.ADD" else given.bloom:
            sides["the module"] = partial(from_new_keys, redis, creations, load)
        else:
            sides["Kvorum's HSET"] = partial(from_new_keys, node, [], hset)
        rows += compare(name, sides, given.rounds)
    print_table(["Kvorum", *HEADS], rows)


def measure_bytes(node: Server, redis: Server, given: argparse.Namespace) -> None:
    draws, count = random.Random(1), given.samples
    times = range(START_MS, START_MS + count * STEP_MS, STEP_MS)
    tenths = itertools.accumulate(draws.choices([-1, 0, 1], k=count))
    series: dict[str, list[float]] = {
        "A counter that rises by 1": list(range(count)),
        "A counter that rises by 0 to 20": list(itertools.accumulate(draws.choices(range(21), k=count))),
        "A gauge that moves by -0.1, 0 or 0.1": [(500 + each) / 10 for each in tenths],
    }
    sides = {"Kvorum": node} | ({"The module": redis} if given.timeseries else {})

    def size(side: Server, values: list[float]) -> str:
        requests = b"".join(command(f"TS.ADD key {at} {value}") for at, value in zip(times, values, strict=True))
        side.expect(command("FLUSHALL SYNC") + requests, b"+OK\r\n" + b"".join(b":%d\r\n" % at for at in times))
        return f"{int(side.stream(command('MEMORY USAGE key SAMPLES 0'))[1:]) / count:.2f}"

    rows = [[name, *(size(side, values) for side in sides.values())] for name, values in series.items()]
    print_table(["Bytes per sample", *sides], rows)


def warm_up(node: Server, query: bytes, load: Load) -> None:
    """Kvorum builds a set's graph in the background after the first VSIM, and scans what the graph still lacks."""
    start, earlier = time.monotonic(), 0.0
    node.stream(query)
    node.wait_until_idle()
    print(f"After its first VSIM, Kvorum worked in the background for {time.monotonic() - start:.1f} s.\n")
    while (rate := measure(node, load).rate) > 1.1 * earlier:
        earlier = rate
        node.wait_until_idle()


def measure_vectors(node: Server, redis: Server, given: argparse.Namespace) -> None:
    # Imported here, so that the other parts need no packages.
    from search.vectors import K, Vectors

    vectors, success = Vectors(given.embeddings, given.vectors), b"*%d\r" % K
    print(f"{given.vectors:,} vectors of {vectors.dimensions} dimensions, {len(vectors.real):,} of them real.")
    additions = [encode(b"VADD", b"key", b"FP32", row.tobytes(), b"e%d" % n) for n, row in enumerate(vectors.indexed)]
    queries = [[b"VSIM", b"key", b"FP32", row.tobytes(), b"COUNT", b"%d" % K] for row in vectors.queries]
    plain = [encode(*words) for words in queries]
    # Redis starts a thread for each VSIM unless it is told not to, which gains nothing on one core.
    unthreaded = [encode(*words, b"NOTHREAD") for words in queries]
    searches = {"Kvorum": (node, plain), "Redis": (redis, plain), "Redis, NOTHREAD": (redis, unthreaded)}
    for side in (node, redis):
        side.expect(command("FLUSHALL SYNC"), b"+OK\r\n")
    sides: dict[str, Callable[[], Slice]] = {
        name: partial(measure, side, Load.of(additions, b":1\r")) for name, side in [("Kvorum", node), ("Redis", redis)]
    }
    rows = compare("VADD, once; only Redis links its graph", sides, 1)
    warm_up(node, plain[0], Load.of(plain, success))
    sides = {
        name: partial(measure, side, Load.of([requests[n % len(requests)] for n in range(given.queries)], success))
        for name, (side, requests) in searches.items()
    }
    print_table(["Kvorum", *HEADS], rows + compare("VSIM", sides, given.rounds))

    def recall(side: Server, requests: list[bytes]) -> str:
        replies = side.stream(b"".join(requests)).split(b"*")[1:]
        return f"{vectors.recall([[int(n) for n in re.findall(rb'e([0-9]+)', reply)] for reply in replies]):.3f}"

    print_table(["VSIM", f"Recall@{K}"], [[name, recall(*searches[name])] for name in ("Kvorum", "Redis")])


def measure_throttle(node: Server, redis: Server, given: argparse.Namespace) -> None:
    [digest] = {side.stream(encode(b"SCRIPT", b"LOAD", LIMITER)).split()[1].decode() for side in (node, redis)}
    users = [f"user:{n % (given.requests // REQUESTS_PER_USER)}" for n in range(given.requests)]
    native, script = (
        prepare((f"{name} {user} {LIMIT}" for user in users), b"*5\r\n:0\r")
        for name in ("CL.THROTTLE", f"EVALSHA {digest} 1")
    )
    # The script is several times slower, so a quarter of the requests makes a slice that is long enough.
    script = script.waves(slice(max(given.requests // WAVE // 4, 1)))
    sides: dict[str, Callable[[], Slice]] = {
        "Kvorum": partial(from_new_keys, node, [], native),
        "the script on Kvorum": partial(from_new_keys, node, [], script),
        "the script on Redis": partial(from_new_keys, redis, [], script),
    }
    print_table(["Kvorum", *HEADS], compare("CL.THROTTLE", sides, given.rounds))


def parse_options() -> argparse.Namespace:
    writes = ["CF.ADD", "CMS.INCRBY", "TOPK.ADD", "TDIGEST.ADD", "TS.ADD"]
    parser = make_parser(__doc__, port=19700)
    parser.add_argument("--redis", default="redis-server", help="of Redis 8.8")
    parser.add_argument("--bloom", metavar="MODULE", help="redisbloom.so")
    parser.add_argument("--timeseries", metavar="MODULE", help="redistimeseries.so")
    parser.add_argument("--embeddings", help="a .npy file with a row per sentence, as for bench/search/run")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--writes", nargs="+", choices=writes, default=writes, help="of the part of that name")
    parser.add_argument("--requests", type=int, default=400_000, help="per slice of writes and throttle")
    parser.add_argument("--samples", type=int, default=100_000, help="per series of bytes")
    parser.add_argument("--vectors", type=int, default=20_000, help="Kvorum scans a set of fewer than 8,192")
    parser.add_argument("--queries", type=int, default=4 * WAVE, help="per slice of VSIM")
    parser.add_argument("--rounds", type=int, default=5)
    given = parser.parse_args()
    if "vectors" in given.only and not given.embeddings:
        parser.error("vectors needs --embeddings")
    if any(count < WAVE or count % WAVE for count in (given.requests, given.vectors, given.queries)):
        parser.error(f"--requests, --vectors and --queries must be positive multiples of {WAVE}")
    if min(given.samples, given.rounds) < 1:
        parser.error("--samples and --rounds must be at least 1")
    return given


def main() -> None:
    given, start = parse_options(), time.monotonic()
    parts = dict(zip(PARTS, [measure_writes, measure_bytes, measure_vectors, measure_throttle], strict=True))
    modules = [module for module in (given.bloom, given.timeseries) if module]
    for part in given.only:
        with (
            server(given.kvorum, given.port, "memory") as ours,
            redis_server(given.redis, given.port + 30, modules, os.sched_getaffinity(ours.node.process.pid)) as redis,
        ):
            parts[part](ours, redis, given)
    print(f"The run took {time.monotonic() - start:.0f} s.")


if __name__ == "__main__":
    main()
