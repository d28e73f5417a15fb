"""JSON and Bloom filters on one node in memory storage, beside a server with the modules.

Prints the medians of interleaved rounds with 50 clients and pipelines of 16, and the bytes per document and filter.
"""

import json
import os
import re
import statistics
import subprocess
import time

from harness.client import cli, encode, send_all
from harness.nodes import launcher
from harness.options import make_parser

DOCUMENT_COUNT = 20_000
ITEM_COUNT = 5_000_000
RUN_SECONDS = 2


def order(line_count: int) -> str:
    """A document of about 100 bytes per line."""
    lines = [
        {"sku": f"item-{n:06}", "title": "A pot of green tea", "count": n % 9, "price": 12.5, "tags": ["new", "sale"]}
        for n in range(line_count)
    ]
    return json.dumps({"id": 4711, "customer": "customer-0815", "paid": False, "lines": lines}, separators=(",", ":"))


SMALL, LARGE = "JSON.NUMINCRBY, 1 KB", "JSON.NUMINCRBY, 10 MB"
# The range of the random number, and the request.
LOADS: dict[str, tuple[int, list[str]]] = {
    "JSON.SET, 1 KB": (DOCUMENT_COUNT, ["JSON.SET", "order:__rand_int__", "$", order(10)]),
    "JSON.GET, 1 KB": (DOCUMENT_COUNT, ["JSON.GET", "order:__rand_int__"]),
    SMALL: (1, ["JSON.NUMINCRBY", "small", "$.lines[5].count", "1"]),
    LARGE: (1, ["JSON.NUMINCRBY", "large", "$.lines[50000].count", "1"]),
    "BF.ADD": (ITEM_COUNT, ["BF.ADD", "filter", "item:__rand_int__"]),
    "BF.EXISTS": (ITEM_COUNT, ["BF.EXISTS", "filter", "item:__rand_int__"]),
}


def figure(port: int, section: str, name: str) -> int:
    return int(re.findall(rf"{name}:(\d+)", cli(port, "info", section))[0])


def fill(port: int) -> float:
    """Returns the bytes per small document."""
    before, small = figure(port, "memory", "used_memory"), order(10).encode()
    send_all(port, (encode(b"JSON.SET", b"order:%012d" % n, b"$", small) for n in range(DOCUMENT_COUNT)))
    # Both servers give back the buffers of the closed connection.
    time.sleep(1)
    added = figure(port, "memory", "used_memory") - before
    for key, document in [(b"small", small), (b"large", order(106_000).encode())]:
        send_all(port, [encode(b"JSON.SET", key, b"$", document)])
    return added / DOCUMENT_COUNT


def rate(benchmark: str, port: int, name: str) -> float:
    """Requests per second by the server's own count, since redis-benchmark cannot run for a given time."""
    if name == "BF.ADD":
        send_all(port, [encode(b"DEL", b"filter"), encode(b"BF.RESERVE", b"filter", b"0.01", b"%d" % ITEM_COUNT)])
    spread, request = LOADS[name]
    command = [benchmark, "-p", str(port), "-P", "16", "-n", "1000000000", "-r", str(spread), *request]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as load:
        try:
            time.sleep(0.3)
            before, start = figure(port, "stats", "total_commands_processed"), time.monotonic()
            time.sleep(RUN_SECONDS)
            if load.poll() is not None:
                raise SystemExit(f"{name} failed at port {port}")
            return (figure(port, "stats", "total_commands_processed") - before) / (time.monotonic() - start)
        finally:
            load.kill()


def main() -> None:
    parser = make_parser(__doc__, port=19400)
    parser.add_argument("--json", nargs=2, required=True, metavar=("SERVER", "MODULE"), help="Valkey and valkey-json")
    parser.add_argument("--bloom", nargs=2, required=True, metavar=("SERVER", "MODULE"), help="Redis and RedisBloom")
    parser.add_argument("--benchmark", default="redis-benchmark")
    parser.add_argument("--rounds", type=int, default=5)
    given = parser.parse_args()
    port, json_port, bloom_port = given.port, given.port + 100, given.port + 101
    with launcher() as launch:
        launch.kvorum(given.kvorum, port, 1, ["--storage", "memory"])
        for (binary, module), own in [(given.json, json_port), (given.bloom, bloom_port)]:
            launch.valkey(binary, own, ["--loadmodule", os.path.abspath(module)])
        results = {f"Bytes per document of {len(order(10))}": [[fill(port), fill(json_port)]]}
        for name in list(LOADS) * given.rounds:
            ports = (port, json_port if name.startswith("JSON") else bloom_port)
            results.setdefault(name, []).append([rate(given.benchmark, each, name) for each in ports])
        results["Bytes of the filter"] = [[int(cli(each, "memory", "usage", "filter")) for each in (port, bloom_port)]]
    medians = {name: [statistics.median(side) for side in zip(*rows, strict=True)] for name, rows in results.items()}
    print("| Requests per second, or bytes | Kvorum | Module | Ratio |\n|---|--:|--:|--:|")
    for name, (ours, theirs) in medians.items():
        print(f"| {name} | {ours:,.0f} | {theirs:,.0f} | {ours / theirs:.2f} |")
    print(f"\nJSON.NUMINCRBY costs {medians[SMALL][0] / medians[LARGE][0]:.2f} times as much in the large document.")


if __name__ == "__main__":
    main()
