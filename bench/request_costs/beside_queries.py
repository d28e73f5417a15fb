"""Measures GET's p99 at the leader of three nodes, alone and beside a client that repeats a heavy query there."""

import argparse
import statistics
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from harness.client import cli, connect, encode, exchange
from harness.nodes import cluster
from harness.options import make_parser
from harness.rounds import interleave, print_table, ratio
from sweep.reads import READS
from sweep.stalls import FLAGS, fill, run_load

# By the family of the sweep whose data they read.
QUERIES = {
    "labels": "TS.MRANGE - + FILTER fleet=vans GROUPBY depot REDUCE count",
    "search": "FT.AGGREGATE o * GROUPBY 1 @color REDUCE SUM 1 @price",
    "documents": "FT.SEARCH c * LIMIT 0 10000",
}
GET_INTERVAL_SECONDS = 0.001


def get_p99(port: int, seconds: float) -> float:
    """A slow GET also counts for the GETs that it has kept from being sent."""
    waits: list[float] = []
    with connect(port) as connection:
        end = time.perf_counter() + seconds
        while (sent := time.perf_counter()) < end:
            exchange(connection, encode(b"GET", b"absent"), 1)
            wait = time.perf_counter() - sent
            waits += [wait - late * GET_INTERVAL_SECONDS for late in range(1 + int(wait / GET_INTERVAL_SECONDS))]
            time.sleep(GET_INTERVAL_SECONDS)
    return statistics.quantiles(waits, n=100)[-1]


def get_p99_beside(query: str, port: int, seconds: float) -> float:
    is_over = threading.Event()

    def repeat() -> None:
        while not is_over.is_set():
            if errors := run_load(port, encode(*query.encode().split())).errors:
                sys.exit(f"bench: {query}: {errors[0]}")

    with ThreadPoolExecutor() as pool:
        repeating = pool.submit(repeat)
        try:
            return get_p99(port, seconds)
        finally:
            is_over.set()
            repeating.result()


def measure(family: str, query: str, options: argparse.Namespace) -> list[str]:
    with cluster(options.kvorum, options.port, 3, [*FLAGS, "--log-bytes-max", "8gb"]) as nodes:
        fill(nodes[0].port, family, options.size // READS[family].size_divisor)
        port = next(node.port for node in nodes if "role=leader" in cli(node.port, "info"))
        run_load(port, encode(*query.encode().split()))
        alone, beside = partial(get_p99, port, options.seconds), partial(get_p99_beside, query, port, options.seconds)
        p99 = interleave({"alone": alone, "beside": beside}, options.rounds)
    medians = [f"{statistics.median(each) * 1000:.2f}" for each in p99.values()]
    return [f"`{query}`", *medians, str(ratio(p99["beside"], p99["alone"]))]


def main() -> None:
    parser = make_parser(__doc__, port=7601)
    parser.add_argument("--size", type=int, default=1_000_000, help="as in bench/sweep/stalls [%(default)s]")
    parser.add_argument("--rounds", type=int, default=5, help="[%(default)s]")
    parser.add_argument("--seconds", type=float, default=2, help="of a slice [%(default)s]")
    options = parser.parse_args()
    rows = [measure(family, query, options) for family, query in QUERIES.items()]
    print_table(["GET's p99, ms", "Alone", "Beside the query", "Ratio"], rows)


if __name__ == "__main__":
    main()
