"""Loads many keys into one node, and restarts it: the time of each, and the slowest reply during the load.

While twelve connections load the keys in pipelines, one more sends single SETs and another single GETs, about 500 a
second each. Any further flags are passed to the node. It needs redis-cli.
"""

# mypy: allow-untyped-calls

import argparse
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from harness.client import LOOPBACK, cli, encode
from harness.nodes import Node, as_system, cluster, wait_on, wait_until_formed
from harness.options import make_parser
from systems import System, load_binary, run_load

PROBES = [encode(b"SET", b"probe", b"1"), encode(b"GET", b"absent")]
PROBE_PAUSE_SECONDS = 0.002
RESTART_SECONDS_MAX = 600


def slowest_reply_ms(port: int, request: bytes, stop: threading.Event) -> float:
    """Repeats a request whose reply is one line."""
    slowest = 0.0
    with socket.create_connection((LOOPBACK, port)) as connection, connection.makefile("rb") as replies:
        while not stop.wait(PROBE_PAUSE_SECONDS):
            began = time.monotonic()
            connection.sendall(request)
            reply = replies.readline()
            slowest = max(slowest, time.monotonic() - began)
            if reply not in (b"+OK\r\n", b"$-1\r\n"):
                raise RuntimeError(f"{request!r} got {reply!r}")
    return slowest * 1000


def load_keys(system: System, key_count: int) -> None:
    stop = threading.Event()
    with ThreadPoolExecutor() as pool:
        probes = [pool.submit(slowest_reply_ms, system.port, request, stop) for request in PROBES]
        began = time.monotonic()
        try:
            run_load(system, {"fill": "yes", "keys": key_count, "clients": 12, "pipeline": 64}).check_returncode()
        finally:
            stop.set()
        print(f"load: {time.monotonic() - began:.1f} s, {system.resident_bytes() / 1e6:,.0f} MB resident")
    print(f"slowest reply: SET {probes[0].result():.0f} ms, GET {probes[1].result():.0f} ms")


def measure(options: argparse.Namespace, node: Node) -> None:
    load_keys(as_system([node]), options.keys)
    for cause, end in (("kill -9", node.kill), ("a stop", node.stop)):
        end()
        began = time.monotonic()
        node.start()
        wait_until_formed([node])
        wait_on([node], lambda: cli(node.port, "get", "probe").strip() == "1", "restart", RESTART_SECONDS_MAX)
        seconds = time.monotonic() - began
        key_count = int(cli(options.port, "dbsize")) - 1
        if key_count != options.keys:
            raise RuntimeError(f"{key_count} keys after the restart")
        print(f"from the start to the first GET, after {cause}: {seconds:.1f} s")


def main() -> None:
    parser = make_parser(__doc__, port=7690)
    parser.add_argument("--keys", type=int, default=20_000_000, help="of 16 bytes, with values of 64")
    options, flags = parser.parse_known_args()
    load_binary()
    with cluster(options.kvorum, options.port, 1, flags) as [node]:
        measure(options, node)


if __name__ == "__main__":
    main()
