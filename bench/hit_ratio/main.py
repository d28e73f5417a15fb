"""Replays traces cache-aside against Kvorum, Valkey and Redis with equal memory for data, beside an exact LRU.

Each request is a GET, and a miss is followed by a SET. bench/README.md describes the method.
"""
# mypy: allow-untyped-calls

import argparse
import itertools
import json
import shutil
import statistics
import sys
from dataclasses import asdict, dataclass
from pathlib import Path

import plot
from harness.options import make_parser

from hit_ratio.servers import running
from hit_ratio.traces import Trace, exact_lru, read_trace, zipf_trace

EXACT_LRU = "exact LRU"
PEER_POLICIES = ("allkeys-lru", "allkeys-lfu")
KVORUM_POLICIES = ("allkeys-weighted", "allkeys-lru", "allkeys-lfu", "allkeys-random")
BATCH_MAX = 256
# For Kvorum's policies, and for the peers' in their order.
KVORUM_COLOURS = ("#c2410c", "#f59e0b", "#db2777", "#a16207")
PEER_COLOURS = ("#93c5fd", "#1d4ed8", "#86efac", "#15803d")


@dataclass
class Result:
    """One cache on one trace. `size` is in percent of the trace's footprint."""

    trace: str
    size: float
    cache: str
    misses: int
    requests: int

    def miss_percent(self) -> float:
        return 100 * self.misses / self.requests


def is_kvorum(cache: str) -> bool:
    return cache.startswith("kvorum ")


def is_peer(cache: str) -> bool:
    return cache != EXACT_LRU and not is_kvorum(cache)


def change(misses: int, reference: int) -> float:
    """In percent. Negative means fewer misses."""
    return 100 * (misses - reference) / max(1, reference)


def data_budget(trace: Trace, size: float) -> int:
    return round(trace.footprint() * size / 100)


def compare(options: argparse.Namespace, trace: Trace, size: float) -> list[Result]:
    """Runs every cache at one size, and prints a row for each."""
    budget, requests = data_budget(trace, size), len(trace.requests)
    with running(options.kvorum, options.policies[0], options.port, options.batch, kvorum_nodes=1) as cache:
        overhead = cache.overhead_per_key(trace, budget)
    lru_misses, lru_keys = exact_lru(trace, budget, overhead)
    print(f"\n{trace.name} at {size:g} %: {requests:,} requests, {len(trace.value_bytes):,} keys, {budget:,} bytes for")
    print(f"data; exact LRU is charged Kvorum's overhead of {overhead:.0f} bytes per key\n")
    print("| cache | misses | miss ratio | against exact LRU | keys at the end | budget used |")
    print("|---|--:|--:|--:|--:|--:|")
    results = []

    def record(name: str, misses: int, keys: int, used: str) -> None:
        results.append(Result(trace.name, size, name, misses, requests))
        ratio, gain = results[-1].miss_percent(), change(misses, lru_misses)
        print(f"| {name} | {misses:,} | {ratio:.2f} % | {gain:+.1f} % | {keys:,} | {used} |", flush=True)

    record(EXACT_LRU, lru_misses, lru_keys, "")
    servers = [("kvorum", options.kvorum, policy) for policy in options.policies]
    servers += [(name, program, policy) for name, program in options.peers.items() for policy in PEER_POLICIES]
    for name, program, policy in servers:
        with running(program, policy, options.port, options.batch, kvorum_nodes=int(name == "kvorum")) as cache:
            label = name if name == "kvorum" else f"{name} {cache.info('server').get(f'{name}_version', '?')}"
            empty = cache.limit(budget)
            misses = cache.replay(trace, trace.requests)
            used = 100 * (cache.used_memory() - empty) / max(1, budget)
            record(f"{label} {policy}", misses, int(cache.call("DBSIZE")), f"{used:.0f} %")
    return results


def summarize(results: list[Result], ours: str) -> None:
    """For each size, compares one of Kvorum's policies with exact LRU and with each trace's best peer."""
    for size in dict.fromkeys(result.size for result in results):
        print(f"\nMisses of {ours} at {size:g} % (negative is fewer)\n")
        print("| trace | against exact LRU | against the best peer | best peer |\n|---|--:|--:|---|")
        to_lru, to_peer = [], []
        for trace in dict.fromkeys(result.trace for result in results):
            misses = {row.cache: row.misses for row in results if (row.trace, row.size) == (trace, size)}
            to_lru.append(change(misses[ours], misses[EXACT_LRU]))
            best = min(filter(is_peer, misses), key=misses.__getitem__, default="")
            if best:
                to_peer.append(change(misses[ours], misses[best]))
            print(f"| {trace} | {to_lru[-1]:+.1f} % | {f'{to_peer[-1]:+.1f} %' if best else ''} | {best} |")
        for name, combine in (("average", statistics.fmean), ("worst", max)):
            cells = [f"{combine(changes):+.1f} %" if changes else "" for changes in (to_lru, to_peer)]
            print(f"| {name} | {cells[0]} | {cells[1]} | |")


def compare_failover(options: argparse.Namespace, traces: list[Trace]) -> list[Result]:
    print(f"Misses in the second half on three nodes, with {options.policies[0]}\n")
    print("| trace | size | without a failover | after a kill of the leader | change |\n|---|--:|--:|--:|--:|")
    results = []
    for trace in traces:
        half = len(trace.requests) // 2
        for size in options.sizes:
            for kills in (False, True):
                with running(options.kvorum, options.policies[0], options.port, options.batch, kvorum_nodes=3) as cache:
                    cache.limit(data_budget(trace, size))
                    cache.replay(trace, trace.requests[:half])
                    if kills:
                        cache.kill_leader()
                    misses = cache.replay(trace, trace.requests[half:])
                name = "kvorum after a failover" if kills else "kvorum without a failover"
                results.append(Result(trace.name, size, name, misses, len(trace.requests) - half))
            calm, killed = results[-2].misses, results[-1].misses
            print(f"| {trace.name} | {size:g} % | {calm:,} | {killed:,} | {change(killed, calm):+.1f} % |", flush=True)
    return results


def compare_protected(options: argparse.Namespace, traces: list[Trace]) -> list[Result]:
    print(f"Hit ratios of {options.policies[0]}, alone and beside {options.protected:,} protected keys\n")
    print("| trace | size | alone | beside them | change in points | cache keys alone | beside them |")
    print("|---|--:|--:|--:|--:|--:|--:|")
    results = []
    for trace, size in itertools.product(traces, options.sizes):
        key_counts = []
        for name, protected in (("kvorum alone", 0), ("kvorum beside protected keys", options.protected)):
            with running(options.kvorum, options.policies[0], options.port, options.batch, kvorum_nodes=1) as cache:
                if protected:
                    cache.add_protected(protected)
                cache.limit(data_budget(trace, size))
                results.append(Result(trace.name, size, name, cache.replay(trace, trace.requests), len(trace.requests)))
                key_counts.append(int(cache.call("DBSIZE")) - protected)
        alone, beside = (100 - result.miss_percent() for result in results[-2:])
        ratios = f"{alone:.2f} % | {beside:.2f} % | {beside - alone:+.2f}"
        print(f"| {trace.name} | {size:g} % | {ratios} | {key_counts[0]:,} | {key_counts[1]:,} |", flush=True)
    return results


def draw(results: list[Result], path: Path) -> None:
    """One panel per trace, in two columns: miss ratio over cache size."""
    caches = list(dict.fromkeys(result.cache for result in results))
    traces = list(dict.fromkeys(result.trace for result in results))
    colours = {EXACT_LRU: "#0f172a"}
    colours.update(zip(filter(is_kvorum, caches), KVORUM_COLOURS, strict=False))
    colours.update(zip(filter(is_peer, caches), PEER_COLOURS, strict=False))
    width, height, legend_width = 400, 300, 230
    parts = []
    for index, cache in enumerate(caches):
        y = 50 + 20 * index
        parts += [plot.line(12, y, 32, y, colours[cache], 3), plot.text(38, y + 4, cache, anchor="start")]
    for index, trace in enumerate(traces):
        left, top = legend_width + index % 2 * width + 50, index // 2 * height + 46
        box = (left, top, left + width - 80, top + height - 100)
        parts += panel([result for result in results if result.trace == trace], colours, box)
    plot.write(path, legend_width + width * min(2, len(traces)), height * ((len(traces) + 1) // 2), parts)


def panel(results: list[Result], colours: dict[str, str], box: tuple[int, int, int, int]) -> list[str]:
    left, top, right, bottom = box
    sizes = sorted({result.size for result in results})
    ratio_max = plot.round_up(max(1.0, *(result.miss_percent() for result in results)))

    def at(size: float, ratio: float) -> tuple[float, float]:
        return left + (right - left) * size / sizes[-1], bottom - (bottom - top) * ratio / ratio_max

    parts = [plot.text(left, top - 16, f"{results[0].trace}: miss ratio", 13, "start", weight="bold")]
    for ratio in (ratio_max * quarter / 4 for quarter in range(5)):
        y = at(0, ratio)[1]
        parts += [plot.line(left, y, right, y), plot.text(left - 6, y + 4, f"{ratio:g} %", 10, "end")]
    parts += [plot.text(at(size, 0)[0], bottom + 16, f"{size:g}", 11) for size in sizes]
    parts.append(plot.text((left + right) / 2, bottom + 34, "cache size in % of the footprint", 11, colour="#64748b"))
    # Kvorum is drawn last, on top.
    for cache in sorted(colours, key=is_kvorum):
        spots = [at(result.size, result.miss_percent()) for result in results if result.cache == cache]
        corners = " ".join(f"{x:.1f},{y:.1f}" for x, y in spots)
        parts.append(f'<polyline fill="none" stroke-width="2" stroke="{colours[cache]}" points="{corners}"/>')
        parts += [f'<circle cx="{x:.1f}" cy="{y:.1f}" r="3" fill="{colours[cache]}"/>' for x, y in spots]
    return parts


def parse_sizes(text: str) -> list[float]:
    try:
        sizes = sorted({float(word) for word in text.split(",")})
    except ValueError:
        sizes = []
    if not sizes or not all(0 < size <= 1000 for size in sizes):
        raise argparse.ArgumentTypeError("expected percentages above 0 and up to 1000, such as 5,10,20")
    return sizes


def parse_options() -> argparse.Namespace:
    parser = make_parser(__doc__, port=18700)
    add = parser.add_argument
    add("traces", nargs="*", type=Path, metavar="TRACE", help="lines of `KEY VALUE-BYTES`, plain or .xz; default: Zipf")
    add("--valkey", metavar="BINARY", help="default: valkey-server, if it is installed; '' leaves it out")
    add("--redis", metavar="BINARY", help="default: redis-server, if it is installed; '' leaves it out")
    add("--sizes", type=parse_sizes, default="2,5,10,20,40", help="in %% of the footprint; default: %(default)s")
    add("--policies", default=KVORUM_POLICIES[0], help=f"Kvorum's, of {','.join(KVORUM_POLICIES)}; default: the first")
    add("--failover", action="store_true", help="compare three nodes with and without a kill of the leader halfway")
    add("--protected", type=int, default=0, metavar="KEYS", help="compare a cache alone and beside protected keys")
    add("--batch", type=int, default=32, help="requests per pipeline; default: %(default)s")
    add("--seed", type=int, default=1, help="of the Zipf trace; default: %(default)s")
    add("--plot", type=Path, metavar="FILE.svg", help="draw miss ratio over cache size")
    add("--json", type=Path, metavar="FILE", help="save the results")
    options = parser.parse_args()
    options.policies = list(dict.fromkeys(options.policies.split(",")))
    if not set(options.policies) <= set(KVORUM_POLICIES):
        parser.error(f"--policies takes {','.join(KVORUM_POLICIES)}")
    if not 1 <= options.batch <= BATCH_MAX:
        parser.error(f"--batch takes 1 to {BATCH_MAX}")
    if options.protected < 0 or (options.protected and options.failover):
        parser.error("--protected takes a number of keys, and does not go with --failover")
    options.peers = {}
    for name in () if options.failover or options.protected else ("valkey", "redis"):
        program = getattr(options, name)
        if program is None and not (program := shutil.which(f"{name}-server")):
            print(f"bench: leaving out {name}, since {name}-server is not installed (see --{name})", file=sys.stderr)
        if program:
            options.peers[name] = program
    for program in options.peers.values():
        if not shutil.which(program):
            parser.error(f"{program} is not a program")
    for path in filter(None, (options.plot, options.json)):
        if not path.parent.is_dir():
            parser.error(f"{path.parent} is not a directory")
    return options


def main() -> None:
    options = parse_options()
    traces = [read_trace(path) for path in options.traces] or [zipf_trace(options.seed)]
    if len({trace.name for trace in traces}) < len(traces):
        sys.exit("bench: two traces have the same file name")
    if options.failover:
        results = compare_failover(options, traces)
    elif options.protected:
        results = compare_protected(options, traces)
    else:
        results = [result for trace in traces for size in options.sizes for result in compare(options, trace, size)]
        summarize(results, f"kvorum {options.policies[0]}")
    if options.json:
        options.json.write_text(json.dumps([asdict(result) for result in results], indent=1) + "\n")
    if options.plot:
        draw(results, options.plot)


if __name__ == "__main__":
    main()
