"""Search on one core: vector queries beside faiss and usearch, a tag query beside HGETALL, and indexed HSETs.

Prints the medians of interleaved rounds. README.md describes the method, and how to make the embeddings.
"""

import argparse
import time

from harness.options import make_parser

from search.chunks import measure_chunks
from search.hashes import measure_tags, measure_writes
from search.node import Timing, server
from search.vectors import QUERY_COUNT, Graph, Vectors, measure_exact, measure_hnsw

PARTS = ["tags", "writes", "exact", "hnsw", "chunks"]
COUNT_MIN = 100


def parse_options() -> argparse.Namespace:
    parser = make_parser(__doc__, port=19600)
    add = parser.add_argument
    add("embeddings", nargs="?", help="a .npy file with a row per sentence, for exact, hnsw and chunks")
    add("--parts", default=",".join(PARTS), help="what to measure [%(default)s]")
    add("--vectors", type=int, default=100_000, help="in the index [%(default)s]")
    add("--m", type=int, default=16, help="of all three graphs [%(default)s]")
    add("--ef-construction", type=int, default=40, help="of all three graphs [%(default)s]")
    add("--replacements", type=int, default=5, help="of every vector; 0 leaves this out [%(default)s]")
    add("--hashes", type=int, default=1_000_000, help="under the tag query [%(default)s]")
    add("--writes", type=int, default=200_000, help="per slice [%(default)s]; half with text, a quarter with vectors")
    add("--storage", choices=["memory", "disk"], default="memory", help="of the node [%(default)s]")
    add("--rounds", type=int, default=5, help="of each comparison [%(default)s]")
    add("--seconds", type=float, default=1, help="the least length of a slice of queries [%(default)s]")
    given = parser.parse_args()
    given.parts = given.parts.split(",")
    if not set(given.parts) <= set(PARTS):
        parser.error(f"the parts are {', '.join(PARTS)}")
    if not given.embeddings and {"exact", "hnsw", "chunks"} & set(given.parts):
        parser.error("exact, hnsw and chunks need a file of embeddings")
    if min(given.vectors, given.hashes, given.writes) < COUNT_MIN or given.rounds < 1:
        parser.error(f"sizes must be at least {COUNT_MIN}, and --rounds at least 1")
    if given.replacements < 0 or given.replacements == 1:
        parser.error("--replacements must be 0 or at least 2, since the last one brings the first vectors back")
    return given


def main() -> None:
    given, start = parse_options(), time.monotonic()
    timing = Timing(given.rounds, given.seconds)
    vectors = Vectors(given.embeddings, given.vectors) if {"exact", "hnsw"} & set(given.parts) else None
    if vectors:
        print(f"{given.vectors:,} vectors of {vectors.dimensions} dimensions, {len(vectors.real):,} of them real.")
        print(f"{QUERY_COUNT:,} other real ones are the queries.\n")
    for part in given.parts:
        with server(given.kvorum, given.port, given.storage) as node:
            if part == "tags":
                measure_tags(node, timing, given.hashes)
            elif part == "writes":
                measure_writes(node, timing, given.writes)
            elif part == "chunks":
                measure_chunks(node, timing, given.embeddings, given.vectors)
            elif vectors and part == "exact":
                measure_exact(node, timing, vectors)
            elif vectors:
                measure_hnsw(node, timing, vectors, Graph(given.m, given.ef_construction), given.replacements)
    print(f"The run took {time.monotonic() - start:.0f} s.")


if __name__ == "__main__":
    main()
