"""The vector parts of bench/search/run: exact search beside faiss, and HNSW beside faiss and usearch.

All vectors are FLOAT32 and have unit length, and all indexes use the inner product.
"""

# mypy: disable-error-code="import-not-found, import-untyped"

import bisect
import re
import statistics
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import TypeAlias

import faiss
import numpy as np
import usearch.index
from harness.client import encode
from harness.nodes import MB
from harness.rounds import interleave, print_table, ratio
from numpy.typing import NDArray

from search.node import Server, Timing

K = 10
RECALL = 0.95
EF_MAX = 4096
QUERY_COUNT = 1000
EXACT_QUERY_COUNT = 50
# A derived vector lies between a real one and one of its nearest real neighbours, plus noise of this relative length.
NEIGHBOUR_COUNT = 20
NOISE = 0.6
# Vectors are replaced in this many steps, and each step is linked before the next. Otherwise a whole graph would be
# deleted before its replacements arrive, and the result would be a new graph instead of a worn one.
REPLACEMENT_STEPS = 20

Matrix: TypeAlias = NDArray[np.float32]
# For each query, the numbers of the vectors that were found.
Found: TypeAlias = list[list[int]]


def normalise(rows: Matrix) -> Matrix:
    return np.ascontiguousarray(rows / np.linalg.norm(rows, axis=1, keepdims=True), dtype=np.float32)


def nearest(queries: Matrix, vectors: Matrix, count: int) -> Found:
    """By numpy, so that none of the measured systems is its own judge."""
    blocks = (queries[at : at + 100] @ vectors.T for at in range(0, len(queries), 100))
    return [row for block in blocks for row in np.argpartition(block, -count)[:, -count:].tolist()]


class Vectors:
    """The queries are real embeddings that are neither indexed nor used to derive other vectors."""

    def __init__(self, path: str, count: int) -> None:
        self.draws = np.random.default_rng(1)
        embeddings = self.draws.permutation(normalise(np.load(path)))
        if len(embeddings) < 2 * QUERY_COUNT:
            sys.exit(f"search: {path} needs at least {2 * QUERY_COUNT} embeddings")
        self.queries, self.real = embeddings[:QUERY_COUNT], embeddings[QUERY_COUNT:][:count]
        self.neighbours = np.array(nearest(self.real, self.real, NEIGHBOUR_COUNT))
        variances, axes = np.linalg.eigh(np.cov(self.real.T))
        self.spread = (axes * np.sqrt(variances.clip(0))).T.astype(np.float32)
        self.indexed = self.draws.permutation(np.concatenate([self.real, self.derive(count - len(self.real))]))
        self.truth = nearest(self.queries, self.indexed, K)
        self.dimensions = embeddings.shape[1]

    def derive(self, count: int) -> Matrix:
        """New vectors in the clusters of the real ones. Their noise has the covariance of the real ones."""
        anchors = self.draws.integers(len(self.real), size=count)
        others = self.neighbours[anchors, self.draws.integers(NEIGHBOUR_COUNT, size=count)]
        weights = self.draws.random((count, 1), dtype=np.float32)
        noise = self.draws.standard_normal((count, len(self.spread)), dtype=np.float32) @ self.spread
        return normalise(normalise(weights * self.real[anchors] + (1 - weights) * self.real[others]) + NOISE * noise)

    def recall(self, found: Found) -> float:
        return statistics.mean(len(set(ours) & set(true)) / K for ours, true in zip(found, self.truth, strict=False))


@dataclass(frozen=True)
class Graph:
    m: int
    ef_construction: int


@dataclass(frozen=True)
class Searches:
    """`run` makes the searches and is timed. `found` makes them too, and decodes their results."""

    run: Callable[[], object]
    found: Callable[[], Found]


@dataclass
class System:
    searches: Callable[[int], Searches]
    build_seconds: float
    bytes: int
    ef: int = 0


def store(server: Server, numbers: list[int], rows: Matrix, reply: bytes) -> None:
    pairs = zip(numbers, rows, strict=True)
    requests = b"".join(encode(b"HSET", b"doc:%d" % number, b"v", row.tobytes()) for number, row in pairs)
    server.expect(requests, reply * len(numbers))


def load(server: Server, vectors: Vectors, graph: Graph | None) -> float:
    """Returns the node's CPU time before the first write. Linking goes on in the background."""
    algorithm = f"HNSW 10 M {graph.m} EF_CONSTRUCTION {graph.ef_construction}" if graph else "FLAT 6"
    server.reset(f"v VECTOR {algorithm} TYPE FLOAT32 DIM {vectors.dimensions} DISTANCE_METRIC IP")
    before = server.cpu_seconds()
    store(server, list(range(len(vectors.indexed))), vectors.indexed, b":1\r\n")
    server.expect_documents(len(vectors.indexed))
    return before


def kvorum_searches(server: Server, queries: Matrix, ef: int | None) -> Searches:
    """Asks for keys and distances in order, which is what the libraries return."""
    text = b"*=>[KNN %d @v $v%s AS distance]" % (K, b" EF_RUNTIME %d" % ef if ef else b"")
    words = [b"FT.SEARCH", b"index", text, *b"SORTBY distance RETURN 1 distance DIALECT 2 PARAMS 2 v".split()]
    requests = b"".join(encode(*words, query.tobytes()) for query in queries)

    def run() -> bytes:
        replies = server.stream(requests)
        if replies.count(b"doc:") != K * len(queries):
            sys.exit(f"search: some queries did not find {K} vectors: {replies[:100]!r}")
        return replies

    def found() -> Found:
        numbers = [int(number) for number in re.findall(rb"doc:(\d+)", run())]
        return [numbers[at : at + K] for at in range(0, len(numbers), K)]

    return Searches(run, found)


def compare(server: Server, timing: Timing, sides: dict[str, Searches], count: int) -> dict[str, list[float]]:
    server.wait_until_idle()
    busy: list[float] = []

    def kvorum_rate() -> float:
        before, start = server.cpu_seconds(), time.perf_counter()
        rate = timing.rate(sides["Kvorum"].run, count)
        busy.append((server.cpu_seconds() - before) / (time.perf_counter() - start))
        return rate

    slices: dict[str, Callable[[], float]] = {name: partial(timing.rate, sides[name].run, count) for name in sides}
    rates = interleave(slices | {"Kvorum": kvorum_rate}, timing.rounds)
    # Much less than all of the time means that the client or another process has limited the rate.
    print(f"In its slices, the node was busy for {statistics.median(busy):.0%} of the time.\n")
    return rates


def measure_exact(server: Server, timing: Timing, vectors: Vectors) -> None:
    faiss.omp_set_num_threads(1)
    before = load(server, vectors, None)
    sizes = {"Kvorum": (server.cpu_seconds() - before, server.index_bytes())}
    index, start = faiss.IndexFlatIP(vectors.dimensions), time.thread_time()
    index.add(vectors.indexed)
    sizes["faiss"] = (time.thread_time() - start, index.ntotal * index.code_size)
    queries = vectors.queries[:EXACT_QUERY_COUNT]

    def scan() -> Found:
        # Given several queries in one call, faiss would answer them together with a matrix product.
        return [index.search(query[None], K)[1][0].tolist() for query in queries]

    sides = {"Kvorum": kvorum_searches(server, queries, None), "faiss": Searches(scan, scan)}
    rates = compare(server, timing, sides, len(queries))
    rows = [
        [name, f"{seconds:.1f}", f"{size / MB:.0f}", f"{vectors.recall(sides[name].found()):.3f}"]
        + [f"{statistics.median(rates[name]):,.1f}", str(ratio(rates[name], rates["faiss"]))]
        for name, (seconds, size) in sizes.items()
    ]
    print_table(["Exact", "Build, CPU s", "MiB", f"Recall@{K}", "Queries/s", "Ratio to faiss"], rows)


def build_faiss(vectors: Vectors, graph: Graph) -> System:
    faiss.omp_set_num_threads(1)
    index = faiss.IndexHNSWFlat(vectors.dimensions, graph.m, faiss.METRIC_INNER_PRODUCT)
    index.hnsw.efConstruction = graph.ef_construction
    start = time.thread_time()
    index.add(vectors.indexed)
    seconds = time.thread_time() - start

    def searches(ef: int) -> Searches:
        # On one thread, both libraries walk the graph for one query after another. A batch only saves Python's share.
        run = partial(index.search, vectors.queries, K, params=faiss.SearchParametersHNSW(efSearch=ef))
        return Searches(run, lambda: run()[1].tolist())

    return System(searches, seconds, len(faiss.serialize_index(index)))


def build_usearch(vectors: Vectors, graph: Graph) -> System:
    index = usearch.index.Index(
        ndim=vectors.dimensions, metric="ip", dtype="f32", connectivity=graph.m, expansion_add=graph.ef_construction
    )
    start = time.process_time()
    index.add(np.arange(len(vectors.indexed)), vectors.indexed, threads=1)
    seconds = time.process_time() - start

    def searches(ef: int) -> Searches:
        def run() -> usearch.index.BatchMatches:
            index.expansion_search = ef
            return index.search(vectors.queries, K, threads=1)

        return Searches(run, lambda: run().keys.tolist())

    return System(searches, seconds, index.serialized_length)


def least_ef(system: System, vectors: Vectors) -> int:
    def is_enough(ef: int) -> bool:
        return vectors.recall(system.searches(ef).found()) >= RECALL

    low, high = K, K
    while not is_enough(high):
        low, high = high + 1, high * 2
        if high > EF_MAX:
            sys.exit(f"search: an index does not reach a recall of {RECALL}")
    return low + bisect.bisect_left(range(low, high), True, key=is_enough)


def compare_graphs(server: Server, timing: Timing, vectors: Vectors, systems: dict[str, System], title: str) -> None:
    sides = {name: system.searches(system.ef) for name, system in systems.items()}
    rates = compare(server, timing, sides, QUERY_COUNT)
    faster = max(["faiss", "usearch"], key=lambda name: statistics.median(rates[name]))
    rows = [
        [name, f"{system.build_seconds:.1f}", f"{system.bytes / MB:.0f}", str(system.ef)]
        + [f"{vectors.recall(sides[name].found()):.3f}", f"{statistics.median(rates[name]):,.0f}"]
        + [str(ratio(rates[name], rates[faster]))]
        for name, system in systems.items()
    ]
    print_table([title, "Build, CPU s", "MiB", "ef", f"Recall@{K}", "Queries/s", f"Ratio to {faster}"], rows)


def replace(server: Server, vectors: Vectors, times: int) -> None:
    """The last pass brings the first vectors back, so the recall is comparable with that of the new graph."""
    count = len(vectors.indexed)
    for number in range(1, times + 1):
        rows, start = vectors.indexed if number == times else vectors.derive(count), time.monotonic()
        for step in np.array_split(vectors.draws.permutation(count), REPLACEMENT_STEPS):
            store(server, step.tolist(), rows[step], b":0\r\n")
            server.expect_documents(count)
            server.wait_until_linked()
        print(f"search: replacement {number} of {times} took {time.monotonic() - start:.0f} s", file=sys.stderr)


def measure_hnsw(server: Server, timing: Timing, vectors: Vectors, graph: Graph, replacements: int) -> None:
    before = load(server, vectors, graph)
    # The node links its vectors meanwhile, on its own core.
    libraries = {"faiss": build_faiss(vectors, graph), "usearch": build_usearch(vectors, graph)}
    server.wait_until_linked()
    seconds = server.cpu_seconds() - before
    ours = System(partial(kvorum_searches, server, vectors.queries), seconds, server.index_bytes())
    systems = {"Kvorum": ours, **libraries}
    for system in systems.values():
        system.ef = least_ef(system, vectors)
    compare_graphs(server, timing, vectors, systems, f"HNSW, M {graph.m}, EF_CONSTRUCTION {graph.ef_construction}")
    if replacements:
        before = server.cpu_seconds()
        replace(server, vectors, replacements)
        server.wait_until_idle()
        ours.build_seconds, ours.bytes = (server.cpu_seconds() - before) / replacements, server.index_bytes()
        compare_graphs(server, timing, vectors, systems, f"Kvorum's vectors replaced {replacements} times")
