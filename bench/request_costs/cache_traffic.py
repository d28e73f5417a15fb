"""A cache's traffic beside one Valkey: work per processor second of the server, and the tails of latency.

Kvorum runs in memory on one thread. All servers share one core, and bench/load runs on another. The servers take turns
in short rounds, and a figure is the median of the rounds with their range. Every key has a long expiry. An error or an
unexpected share of misses ends the benchmark.

* A full cache holds --keys keys, and GETs are drawn evenly from a ninth more. So a tenth of them miss, whichever keys
  are evicted. The SET that follows a miss counts as a request.
* On three nodes only the leader's processor time counts, and the ratio is to the lone Valkey.
* GET's tail is measured in an open loop, while a second client sets 10,000 new keys a second. Those keys get a long
  expiry in the baseline and a short one otherwise. The table says how many keys the server did delete meanwhile.
* After a fill, the rounds begin when Kvorum has stopped moving its data to huge pages.
* Tails and rows with 1,000 connections run four times as long, so that connecting hardly counts.
"""

import argparse
import itertools
import json
import os
import re
import resource
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import cache, partial
from pathlib import Path
from typing import Any, NamedTuple

from harness.client import LOOPBACK, ask, info
from harness.nodes import Launcher, Node, launcher, pause_rebalance, wait_on, wait_until_ready
from harness.options import make_parser, program
from harness.programs import find
from harness.rounds import interleave, print_table, ratio, spread
from systems import load_binary

FLAGS = ["--cluster-enabled", "no", "--storage", "memory", "--threads", "1"]
VALKEY = "Valkey"
LONG_EXPIRY_MS = 86_400_000
SHORT_EXPIRY_MS = 500
NEW_KEYS_PER_SECOND = 10_000
# The second client sets keys that are due this long before the GETs begin, and ends this long after them.
WRITER_MARGIN_SECONDS = 0.2
WARM_UP_SECONDS = 0.1
SETTLED_SECONDS = 3
SETTLING_SECONDS_MAX = 90
LONG_RUN_FACTOR = 4
MANY_CLIENTS = 1000
FULL_MISS_SHARE = 0.1
FULL_MISS_TOLERANCE = 0.03
# How often `maxmemory` is corrected for what a server needs under load, such as its clients' buffers.
FULL_CORRECTIONS = 3
ATTEMPTS_MAX = 3
# Three nodes and a proxy.
PORTS_PER_BUILD = 4
# Beyond Kvorum's peer and HTTP ports.
PRIMARY_PORT_OFFSET = 30

# The flags of bench/load, with _ for -.
Flags = dict[str, float | str]
MIX: Flags = {"gets": 9, "sets": 1}


class Row(NamedTuple):
    name: str
    flags: Flags
    miss_share: float = 0


class Sample(NamedTuple):
    # For each watched process, per request.
    cpu_us: list[float]
    p99_ms: float


class Tail(NamedTuple):
    p99_ms: float
    expired_per_second: float


class Bench:
    """Starts and loads the servers, and collects the tables' rows."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.builds = {"Kvorum": options.kvorum} | ({"Before": options.before} if options.before else {})
        self.generator: str = load_binary()  # type: ignore[no-untyped-call]
        self.server_core, self.client_core = sorted(os.sched_getaffinity(0))[-2:]
        os.sched_setaffinity(0, {self.client_core})
        self.seeds = itertools.count(1)
        # No key has this number or a higher one.
        self.unused_key: int = options.keys
        self.work: list[list[str]] = []
        self.proxy: list[list[str]] = []
        self.tails: list[list[str]] = []

    def wanted(self, *rows: Row) -> list[Row]:
        return [row for row in rows if re.search(self.options.only, row.name)]

    @contextmanager
    def on_server_core(self) -> Iterator[None]:
        """Processes that start meanwhile inherit the core."""
        os.sched_setaffinity(0, {self.server_core})
        yield
        os.sched_setaffinity(0, {self.client_core})

    def start_valkey(self, launch: Launcher, port: int, fill: Flags) -> Node:
        with self.on_server_core():
            node = launch.valkey(self.options.valkey, port)
        self.fill(node, fill)
        return node

    def start_builds(self, launch: Launcher, fill: Flags) -> dict[str, Node]:
        nodes = {}
        for port, (name, binary) in enumerate(self.builds.items(), self.options.port + 2):
            with self.on_server_core():
                nodes[name] = launch.kvorum(binary, port, 1, FLAGS)[0]
            self.fill(nodes[name], fill)
        await_huge_pages(nodes.values())
        return nodes

    def fill(self, node: Node, flags: Flags) -> None:
        self.send(node, {"fill": "yes", "pipeline": 64, **flags})

    def send(self, node: Node, flags: Flags) -> dict[str, Any]:
        """One run of bench/load without errors, and its report."""
        given = self.options
        usual: Flags = {"host": LOOPBACK, "port": node.port, "clients": given.clients, "seed": next(self.seeds)}
        usual |= {"keys": given.keys, "key_bytes": given.key_bytes, "value_bytes": given.value_bytes}
        usual |= {"gets": 1, "sets": 0, "expiry_ms": LONG_EXPIRY_MS, "seconds": given.seconds}
        words = [word for name, value in (usual | flags).items() for word in ("--" + name.replace("_", "-"), value)]
        run = subprocess.run([self.generator, *map(str, words)], capture_output=True, text=True)
        report: dict[str, Any] = {} if run.returncode else json.loads(run.stdout)
        if not report or report["failed"] or report["moved"] or not report["requests"]:
            sys.exit(f"cache_traffic: {flags} failed on port {node.port}: {run.stderr or run.stdout}")
        return report

    def sample(self, row: Row, watched: Sequence[Node]) -> Sample:
        """Loads the first of the watched processes."""
        before = [node.cpu_seconds() for node in watched]
        report = self.send(watched[0], row.flags)
        spent = [node.cpu_seconds() - earlier for node, earlier in zip(watched, before, strict=True)]
        share = report["missing"] / report["get"]["count"]
        if abs(share - row.miss_share) > (FULL_MISS_TOLERANCE if 0 < row.miss_share < 1 else 0):
            sys.exit(f"cache_traffic: {row.name}: {share:.2%} of the reads missed on port {watched[0].port}")
        return Sample([1e6 * seconds / report["requests"] for seconds in spent], report["all"]["p99"])

    def sample_leader(self, row: Row, nodes: list[Node], proxies: Sequence[Node] = ()) -> Sample:
        """Loads the proxy if there is one, and else the leader. A run with an election is repeated."""
        for _ in range(ATTEMPTS_MAX):
            leader = find_leader(nodes)
            terms = terms_of(nodes)
            sample = self.sample(row, [*proxies, leader])
            if terms_of(nodes) == terms:
                return sample
        sys.exit(f"cache_traffic: {row.name}: the leader keeps changing")

    def take_turns(self, row: Row, samplers: Mapping[str, Callable[[Row], Sample]]) -> dict[str, list[Sample]]:
        print(row.name, file=sys.stderr, flush=True)
        for sampler in samplers.values():
            sampler(row._replace(flags=row.flags | {"seconds": WARM_UP_SECONDS}))
        return interleave({name: partial(sampler, row) for name, sampler in samplers.items()}, self.options.rounds)

    def samplers(self, nodes: Mapping[str, Node]) -> dict[str, Callable[[Row], Sample]]:
        return {name: partial(self.sample, watched=[node]) for name, node in nodes.items()}

    def compare_work(self, rows: list[Row], samplers: Mapping[str, Callable[[Row], Sample]]) -> None:
        for row in rows:
            samples = self.take_turns(row, samplers)
            cpu_us = {name: [sample.cpu_us[0] for sample in own] for name, own in samples.items()}
            ratios = [str(ratio(cpu_us[VALKEY], cpu_us[name])) for name in self.builds]
            costs = [f"{statistics.median(cpu_us[name]):.2f}" for name in [*self.builds, VALKEY]]
            self.work.append([row.name, *ratios, *costs])

    def add_tail(self, label: str, figures: Mapping[str, Sequence[float]]) -> None:
        self.tails.append([label, *(str(spread(figures[name])) for name in [*self.builds, VALKEY])])


def await_huge_pages(nodes: Iterable[Node]) -> None:
    """Kvorum moves its data to huge pages in the background, which would count as the requests' work."""
    paths = [Path(f"/proc/{node.process.pid}/smaps_rollup") for node in nodes]
    earlier = None
    for _ in range(SETTLING_SECONDS_MAX // SETTLED_SECONDS):
        sizes = [re.findall(r"AnonHugePages: *(\d+)", path.read_text()) for path in paths]
        if sizes == earlier:
            return
        earlier = sizes
        time.sleep(SETTLED_SECONDS)
    print(f"cache_traffic: huge pages still change after {SETTLING_SECONDS_MAX} s", file=sys.stderr)


def find_leader(nodes: list[Node]) -> Node:
    leaders: list[Node] = []

    def has_one_leader() -> bool:
        leaders[:] = [node for node in nodes if "role=leader" in ask(node.port, "INFO")]
        return len(leaders) == 1

    wait_on(nodes, has_one_leader, "elect a leader")
    return leaders[0]


def terms_of(nodes: list[Node]) -> list[list[str]]:
    return [re.findall(r"\bterm=(\d+)", ask(node.port, "INFO")) for node in nodes]


def key_count(node: Node) -> int:
    return int(re.findall(r"db0:keys=(\d+)", ask(node.port, "INFO keyspace"))[0])


def measure_one_node(bench: Bench, valkey: Callable[[], Node]) -> None:
    long_seconds = LONG_RUN_FACTOR * bench.options.seconds
    rows = bench.wanted(
        Row("GET", {}),
        Row("GET, P=16", {"pipeline": 16}),
        Row("GET, P=64", {"pipeline": 64}),
        Row("GET that misses, P=16", {"pipeline": 16, "first_key": bench.unused_key}, miss_share=1),
        Row("GET on 1,000 connections", {"clients": MANY_CLIENTS, "seconds": long_seconds}),
        Row("MGET of 20", {"mget": 20}),
        Row("90 % GET and 10 % SET, P=16", MIX | {"pipeline": 16}),
    )
    tails = bench.wanted(Row("GET's p99 and expiries", {"rate": bench.options.get_rate, "seconds": long_seconds}))
    if not rows and not tails:
        return
    with launcher() as launch:
        nodes = bench.start_builds(launch, {}) | {VALKEY: valkey()}
        bench.compare_work(rows, bench.samplers(nodes))
        for row in tails:
            compare_expiries(bench, row, nodes)


def compare_expiries(bench: Bench, row: Row, nodes: Mapping[str, Node]) -> None:
    print(row.name, file=sys.stderr, flush=True)
    cases = {"without expiries": LONG_EXPIRY_MS, "with expiries": SHORT_EXPIRY_MS}
    slices = {
        f"{name} {case}": partial(sample_beside_writer, bench, row, node, expiry_ms)
        for name, node in nodes.items()
        for case, expiry_ms in cases.items()
    }
    tails = interleave(slices, bench.options.rounds)
    for case in cases:
        p99_ms = {name: [tail.p99_ms for tail in tails[f"{name} {case}"]] for name in nodes}
        bench.add_tail(f"GET's p99 {case}, ms", p99_ms)
    expired = {name: [tail.expired_per_second / 1000 for tail in tails[f"{name} with expiries"]] for name in nodes}
    bench.add_tail("Expired keys deleted, thousands a second", expired)


def sample_beside_writer(bench: Bench, row: Row, node: Node, expiry_ms: int) -> Tail:
    lead_seconds = SHORT_EXPIRY_MS / 1000 + WRITER_MARGIN_SECONDS
    count = round(NEW_KEYS_PER_SECOND * (lead_seconds + float(row.flags["seconds"]) + WRITER_MARGIN_SECONDS))
    writes: Flags = {"rate": NEW_KEYS_PER_SECOND, "keys": count, "first_key": bench.unused_key, "clients": 1}
    bench.unused_key += count
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(bench.fill, node, writes | {"expiry_ms": expiry_ms})
        time.sleep(lead_seconds)
        began = time.monotonic()
        earlier = int(info(node.port, "stats")["expired_keys"])
        sample = bench.sample(row, [node])
        expired = int(info(node.port, "stats")["expired_keys"]) - earlier
        tail = Tail(sample.p99_ms, expired / (time.monotonic() - began))
        writer.result()
    if expiry_ms == SHORT_EXPIRY_MS:
        # The last keys must not expire in the next turn, which runs on the same core.
        time.sleep(lead_seconds)
    return tail


def measure_large_values(bench: Bench) -> None:
    large: Flags = {"keys": max(bench.options.keys // 10, 1), "value_bytes": 1024}
    if rows := bench.wanted(Row("GET of 1 KB, P=16", large | {"pipeline": 16})):
        with launcher() as launch:
            nodes = bench.start_builds(launch, large)
            nodes[VALKEY] = bench.start_valkey(launch, bench.options.port + 1, large)
            bench.compare_work(rows, bench.samplers(nodes))


def measure_full_cache(bench: Bench) -> None:
    flags: Flags = {"keys": round(bench.options.keys / (1 - FULL_MISS_SHARE)), "fill_misses": "yes", "pipeline": 16}
    if rows := bench.wanted(Row("A full cache with 10 % fills, P=16", flags, FULL_MISS_SHARE)):
        with launcher() as launch:
            nodes = bench.start_builds(launch, {})
            nodes[VALKEY] = bench.start_valkey(launch, bench.options.port + 1, {})
            for node in nodes.values():
                limit_memory(bench, node, flags)
            bench.compare_work(rows, bench.samplers(nodes))


def limit_memory(bench: Bench, node: Node, flags: Flags) -> None:
    """Sets the `maxmemory` with which the node holds --keys keys under this load."""
    maxmemory = int(info(node.port, "memory")["used_memory"])
    ask(node.port, "CONFIG SET maxmemory-policy allkeys-lru")
    ask(node.port, f"CONFIG SET maxmemory {maxmemory}")
    for _ in range(FULL_CORRECTIONS):
        bench.send(node, flags)
        maxmemory = maxmemory * bench.options.keys // key_count(node)
        ask(node.port, f"CONFIG SET maxmemory {maxmemory}")
    bench.send(node, flags)
    if not int(info(node.port, "stats")["evicted_keys"]):
        sys.exit(f"cache_traffic: the full cache on port {node.port} evicts nothing")


def measure_three_nodes(bench: Bench, valkey: Callable[[], Node]) -> None:
    options = bench.options
    mixes = [Row(f"Leader of three: 90 % GET and 10 % SET, P={depth}", MIX | {"pipeline": depth}) for depth in (1, 16)]
    saturating = MIX | {"clients": MANY_CLIENTS, "seconds": LONG_RUN_FACTOR * options.seconds}
    rows = bench.wanted(*mixes)
    proxied = bench.wanted(Row("GET through a proxy, P=16", {"pipeline": 16}))
    tails = bench.wanted(Row("Leader of three: the mix's p99 on 1,000 connections", saturating))
    if not rows and not proxied and not tails:
        return
    with launcher() as launch:
        clusters = {}
        for index, (name, binary) in enumerate(bench.builds.items()):
            port = options.port + 1 + index * PORTS_PER_BUILD
            with bench.on_server_core():
                clusters[name] = launch.kvorum(binary, port, 3, [*FLAGS, "--groups", "1"])
            pause_rebalance(binary, port)
            bench.fill(find_leader(clusters[name]), {})
        await_huge_pages(itertools.chain(*clusters.values()))
        leaders = {name: partial(bench.sample_leader, nodes=nodes) for name, nodes in clusters.items()}
        if rows:
            bench.compare_work(rows, {**leaders, **bench.samplers({VALKEY: valkey()})})
        for row in proxied:
            compare_proxies(bench, row, clusters)
        for row in tails:
            with bench.on_server_core():
                primary = launch.valkey_primary(options.valkey, options.port + PRIMARY_PORT_OFFSET, 3)[0]
            bench.fill(primary, {})
            samples = bench.take_turns(row, {**leaders, **bench.samplers({VALKEY: primary})})
            if info(primary.port, "stats")["sync_full"] != "2":
                sys.exit("cache_traffic: a replica of Valkey fell behind and copied everything again")
            bench.add_tail(f"{row.name}, ms", {name: [one.p99_ms for one in own] for name, own in samples.items()})


def compare_proxies(bench: Bench, row: Row, clusters: Mapping[str, list[Node]]) -> None:
    with launcher() as launch:
        samplers = {}
        for name, nodes in clusters.items():
            with bench.on_server_core():
                proxy = launch.proxy(bench.builds[name], nodes[-1].port + 1, nodes)
            wait_until_ready([proxy])
            samplers[name] = partial(bench.sample_leader, nodes=nodes, proxies=[proxy])
        for name, samples in bench.take_turns(row, samplers).items():
            proxy_us, leader_us = zip(*(sample.cpu_us for sample in samples), strict=True)
            bench.proxy.append([name, *map(str, [spread(proxy_us), spread(leader_us), ratio(proxy_us, leader_us)])])


def parse_options() -> argparse.Namespace:
    parser = make_parser(__doc__, port=7700)
    add = parser.add_argument
    add("--valkey", type=program, metavar="PROGRAM", help="default: valkey-server on PATH")
    add("--before", type=program, metavar="BINARY", help="a second build of Kvorum, as a further column")
    add("--keys", type=int, default=3_000_000, help="default: %(default)s")
    add("--key-bytes", type=int, default=16, help="at least 14; default: %(default)s")
    add("--value-bytes", type=int, default=100, help="default: %(default)s")
    add("--clients", type=int, default=50, help="default: %(default)s")
    add("--get-rate", type=int, default=20_000, help="GETs a second while their p99 is measured; default: %(default)s")
    add("--rounds", type=int, default=5, help="default: %(default)s")
    add("--seconds", type=float, default=0.5, help="of one server's turn in a round; default: %(default)s")
    add("--only", default="", metavar="REGEX", help="the rows whose names match, such as 'P=64|MGET' or 'expiries'")
    options = parser.parse_args()
    if min(options.keys, options.clients, options.get_rate, options.rounds, options.seconds) <= 0:
        parser.error("--keys, --clients, --get-rate, --rounds and --seconds must be above 0")
    if len(os.sched_getaffinity(0)) < 2:
        parser.error("needs two cores")
    options.valkey = find("valkey-server", options.valkey).path
    return options


def main() -> None:
    bench = Bench(parse_options())
    # The usual soft limit of 1,024 files is too low for a server with 1,000 connections.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    try:
        with launcher() as launch:
            valkey = cache(partial(bench.start_valkey, launch, bench.options.port, {}))
            measure_one_node(bench, valkey)
            measure_large_values(bench)
            measure_full_cache(bench)
            measure_three_nodes(bench, valkey)
    finally:
        # A row that fails does not cost the rows before it.
        print_tables(bench)
    if not (bench.work or bench.proxy or bench.tails):
        sys.exit(f"cache_traffic: no row matches {bench.options.only!r}")


def print_tables(bench: Bench) -> None:
    servers = [*bench.builds, VALKEY]
    if bench.work:
        heads = [*(f"{name} / Valkey" for name in bench.builds), *(f"{name}, µs a request" for name in servers)]
        print_table(["Work per processor second; above 1 is better", *heads], bench.work)
    if bench.proxy:
        print_table(["GET through a proxy, P=16", "Proxy, µs", "Leader, µs", "Proxy / leader"], bench.proxy)
    if bench.tails:
        print_table(["Tail", *servers], bench.tails)


if __name__ == "__main__":
    main()
