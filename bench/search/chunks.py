"""The part `chunks` of bench/search/run: JSON documents of ten vectors each, and FT.HYBRID beside its two halves."""

# mypy: disable-error-code="import-not-found, import-untyped"

import json
import re
import statistics
import sys
from functools import partial

import numpy as np
from harness.client import encode
from harness.rounds import interleave, print_table, ratio

from search.node import Server, Timing, command
from search.vectors import QUERY_COUNT, K, Matrix, normalise

CHUNK_COUNT = 10
WORD_COUNT = 40
VOCABULARY = 20_000
EF_RUNTIMES = [10, 20, 40, 80]
# What FT.HYBRID keeps of the text query by default.
WINDOW = 20


def words(draws: np.random.Generator, count: int) -> list[str]:
    """Word number n comes about 1 / n times as often as the first."""
    return [f"w{number}" for number in np.exp(draws.random(count) * np.log(VOCABULARY)).astype(int)]


def load(server: Server, documents: Matrix, draws: np.random.Generator) -> None:
    vector = f"VECTOR HNSW 6 TYPE FLOAT32 DIM {documents.shape[2]} DISTANCE_METRIC COSINE"
    schema = f"$.text AS text TEXT $.chunks[*].v AS v {vector}"
    server.expect(command(f"FT.CREATE index ON JSON SCHEMA {schema}"), b"+OK\r\n")
    for number, rows in enumerate(documents):
        chunks = [{"v": row} for row in rows.astype(np.float64).round(7).tolist()]
        text = json.dumps({"text": " ".join(words(draws, WORD_COUNT)), "chunks": chunks})
        server.expect(encode(b"JSON.SET", b"doc:%d" % number, b"$", text.encode()), b"+OK\r\n")
    server.expect_documents(len(documents))
    server.wait_until_linked()
    server.wait_until_idle()


def nearest_request(query: Matrix, ef: int) -> bytes:
    text = b"*=>[KNN %d @v $v EF_RUNTIME %d AS distance]" % (K, ef)
    return encode(b"FT.SEARCH", b"index", text, *b"RETURN 1 distance DIALECT 2 PARAMS 2 v".split(), query.tobytes())


def measure_recall(server: Server, timing: Timing, documents: Matrix, queries: Matrix) -> None:
    truth = [set(np.argsort(-(documents @ query).max(axis=1))[:K].tolist()) for query in queries]
    rows = []
    for ef in EF_RUNTIMES:
        run = partial(server.stream, b"".join(nearest_request(query, ef) for query in queries))
        found = [int(number) for number in re.findall(rb"doc:(\d+)", run())]
        if len(found) != K * len(queries):
            sys.exit(f"search: some queries did not find {K} documents")
        recall = statistics.mean(len(true & set(found[K * at : K * at + K])) / K for at, true in enumerate(truth))
        rows.append([str(ef), f"{recall:.3f}", f"{timing.rate(run, len(queries)):,.0f}"])
    print_table([f"{len(documents):,} documents of {CHUNK_COUNT} chunks, EF_RUNTIME", f"Recall@{K}", "Queries/s"], rows)


def measure_hybrid(server: Server, timing: Timing, queries: Matrix, draws: np.random.Generator) -> None:
    hybrid, halves = b"", b""
    for query in queries:
        text = "|".join(words(draws, 3)).encode()
        rest = b"VSIM @v $v KNN 4 K %d EF_RUNTIME %d PARAMS 2 v" % (K, K)
        hybrid += encode(b"FT.HYBRID", b"index", b"SEARCH", text, *rest.split(), query.tobytes())
        halves += encode(b"FT.SEARCH", b"index", text, *(b"NOCONTENT WITHSCORES LIMIT 0 %d" % WINDOW).split())
        halves += nearest_request(query, K)
    if server.stream(hybrid).count(b"doc:") != K * len(queries):
        sys.exit(f"search: some hybrid queries did not return {K} rows")
    sides = {"FT.HYBRID": hybrid, "Two FT.SEARCH": halves}
    slices = {name: partial(timing.rate, partial(server.stream, sides[name]), len(queries)) for name in sides}
    rates = interleave(dict(slices), timing.rounds)
    cost = {name: str(ratio(rates["Two FT.SEARCH"], rates[name])) for name in sides}
    rows = [[name, f"{statistics.median(rates[name]):,.0f}", cost[name]] for name in sides]
    print_table(["Text and vector", "Queries/s", "Cost, as a ratio to two FT.SEARCH"], rows)


def measure_chunks(server: Server, timing: Timing, path: str, vector_count: int) -> None:
    """Consecutive embeddings make a document. The queries are embeddings from all over the file, and are left out."""
    draws, embeddings = np.random.default_rng(1), normalise(np.load(path))
    held_out = draws.choice(len(embeddings), QUERY_COUNT, replace=False)
    queries, rest = embeddings[held_out], np.delete(embeddings, held_out, axis=0)
    count = min(vector_count, len(rest)) // CHUNK_COUNT
    documents = rest[: count * CHUNK_COUNT].reshape(count, CHUNK_COUNT, -1)
    load(server, documents, draws)
    measure_recall(server, timing, documents, queries)
    measure_hybrid(server, timing, queries, draws)
