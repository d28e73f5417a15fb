"""Peak charge of full caches under `memory-limit`, and how much memory a node gives back.

A node's charge is its resident size without the program's file. Sizes are in units of 2^20 bytes, as in `330mb`.

Write scenarios: three nodes take six times their limit in SETs of new keys from many pipelined clients. No node's peak
charge may be above that limit.

The other scenarios measure empty nodes, the charge after most keys are deleted, flushed or expired, and SET
throughput with and without eviction. The exit status is 1 if a node passes its bound, or a client sees an error.
"""

import argparse
import binascii
import itertools
import random
import socket
import statistics
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from harness.client import KEY_SLOTS, cli, connect, encode, exchange, key_slots, send_all
from harness.nodes import MB, Node, cluster, wait_for, wait_until_spread
from harness.options import make_parser

# What a key of 16 bytes and its record take beside the value.
KEY_BYTES = 36
CLIENTS = 48
EMPTY_BYTES_MAX = 30 * MB
# How far above its empty size a node may stay after deletes, beside the remaining data, and how long it may take.
LEFT_BYTES_MAX = 12 * MB
RETURN_SECONDS_MAX = 60


@dataclass(frozen=True)
class Writes:
    """The value sizes take equal shares of the bytes, in this order."""

    sizes: tuple[int, ...]
    one_tag: bool = False
    # The shares of the run at which a leader is killed and started again.
    outage: tuple[float, float] | None = None


WRITES = {
    "64b": Writes((64,)),
    "1kb": Writes((1000,)),
    "40kb": Writes((40_000,)),
    "1mb": Writes((MB,)),
    "changing": Writes((64, MB, 1000, 200_000, 10_000, 300, 40_000)),
    "tag-1kb": Writes((1000,), one_tag=True),
    "tag-changing": Writes((64, MB, 1000, 200_000, 10_000, 300, 40_000), one_tag=True),
    "kill": Writes((1000,), outage=(0.4, 0.5)),
    "tag-kill": Writes((1000,), one_tag=True, outage=(0.2, 0.65)),
}


@contextmanager
def running(options: argparse.Namespace, count: int, flags: list[str]) -> Iterator[list[Node]]:
    with cluster(options.kvorum, options.port, count, flags + options.kvorum_flags.split()) as nodes:
        wait_until_spread(nodes)
        yield nodes


def leaders(nodes: list[Node]) -> dict[int, int]:
    """The port that serves each key slot, as the first node that answers knows it."""
    for node in nodes:
        with suppress(ConnectionError):
            return {slot: port for port, slots in key_slots(node.port).items() for slot in slots}
    return {}


class Load:
    """Clients that SET new keys. Keys have hash tags, so that a prepared pipeline fits one node whatever its number."""

    def __init__(self, nodes: list[Node], one_tag: bool) -> None:
        self.nodes = nodes
        self.tags = [b"%04x" % number for number in range(1 if one_tag else 1 << 16)]
        self.ports = leaders(nodes)
        self.refreshed = time.monotonic()
        self.lock = threading.Lock()
        self.numbers = itertools.count()
        self.sets = self.bytes = 0
        self.errors: Counter[str] = Counter()
        self.broken = 0

    def port_of(self, tag: bytes) -> int:
        return self.ports.get(binascii.crc_hqx(tag, 0) % KEY_SLOTS, 0)

    def refresh(self) -> None:
        time.sleep(0.05)
        with self.lock:
            if time.monotonic() > self.refreshed + 0.2:
                self.ports, self.refreshed = leaders(self.nodes), time.monotonic()

    def prepare(self, port: int, size: int) -> list[list[bytes]]:
        """Pipelines, cut where the keys' number goes."""
        depth = max(2, min(128, 256_000 // size))
        tags = (tag for tag in map(random.choice, itertools.repeat(self.tags, 1 << 16)) if self.port_of(tag) == port)
        pipelines = []
        for _ in range(max(1, min(8, MB // (depth * size)))):
            keys = [b"{%s}%02x########" % (tag, index) for index, tag in zip(range(depth), tags, strict=False)]
            pipelines.append(b"".join(encode(b"SET", key, b"v" * size) for key in keys).split(b"########"))
        return pipelines

    def client(self, size: int, is_done: Callable[[], bool]) -> None:
        while not is_done():
            port = self.port_of(random.choice(self.tags))
            try:
                with connect(port or self.nodes[0].port) as connection:
                    self.write(connection, self.prepare(port, size), size, is_done)
            except OSError:
                self.broken += 1
            if not is_done():
                self.refresh()

    def write(self, connection: socket.socket, pipelines: list[list[bytes]], size: int,
              is_done: Callable[[], bool]) -> None:
        """Returns at the first reply that is not OK."""
        for parts in itertools.cycle(pipelines):
            count = len(parts) - 1
            if is_done() or count == 0:
                return
            replies = exchange(connection, (b"%08x" % next(self.numbers)).join(parts), count)
            done = replies.count(b"+OK")
            with self.lock:
                self.sets += done
                self.bytes += done * (KEY_BYTES + size)
                if done < count:
                    lines = replies.decode().splitlines()
                    self.errors.update(line for line in lines if not line.startswith(("+OK", "-MOVED")))
                    return

    def run(self, size: int, is_done: Callable[[], bool]) -> None:
        def ends() -> bool:
            return is_done() or self.errors.total() > 10_000 or self.broken > 10_000

        threads = [threading.Thread(target=self.client, args=(size, ends), daemon=True) for _ in range(CLIENTS)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

    def run_until(self, size: int, total_bytes: float) -> None:
        self.run(size, lambda: self.bytes >= total_bytes)

    def rate(self, size: int, seconds: float) -> float:
        began, before = time.monotonic(), self.sets
        self.run(size, lambda: time.monotonic() > began + seconds)
        return (self.sets - before) / (time.monotonic() - began)


def interrupt(load: Load, kill_bytes: float, start_bytes: float) -> None:
    wait_for(lambda: load.bytes >= kill_bytes, 300)
    victim = next(node for node in load.nodes if node.port == load.port_of(load.tags[0]))
    victim.kill()
    wait_for(lambda: load.bytes >= start_bytes, 300)
    victim.start()


def write_scenario(options: argparse.Namespace, name: str) -> bool:
    writes, total = WRITES[name], options.times * options.limit
    with running(options, 3, ["--memory-limit", str(options.limit), "--maxmemory-policy", options.policy]) as nodes:
        load, terms, began = Load(nodes, writes.one_tag), sum(nodes[0].groups("term")), time.monotonic()
        outage = threading.Thread(target=interrupt, args=(load, *(total * share for share in writes.outage or ())))
        if writes.outage:
            outage.start()
        for number, size in enumerate(writes.sizes, 1):
            load.run_until(size, total * number / len(writes.sizes))
        seconds = time.monotonic() - began
        if writes.outage:
            outage.join()
        caught_up = wait_for(lambda: len({tuple(node.groups("applied")) for node in nodes}) == 1, 60)
        changes, peaks = sum(nodes[0].groups("term")) - terms, [node.peak() for node in nodes]
        data_bytes = sum(nodes[0].groups("bytes"))
        installs = sum(node.log.read_text().count("installed a snapshot") for node in nodes)
    undisturbed = bool(writes.outage) or changes + load.broken == 0
    passed = max(peaks) <= options.limit and not load.errors and undisturbed and caught_up
    print(
        f"{name:14} peak {' '.join(f'{peak / MB:4.0f}' for peak in peaks)} of {options.limit_mb} MB, "
        f"{data_bytes / MB:.0f} MB of data, "
        f"{load.sets / seconds:7.0f} SET/s, {load.bytes / seconds / MB:4.0f} MB/s, {load.errors.total()} errors, "
        f"{load.broken} failed connections, {changes} leader changes, {installs} snapshots installed"
        f"{'' if caught_up else ', not caught up'}{'' if passed else '  FAILED'}"
    )
    for error, count in load.errors.most_common(3):
        print(f"{'':14} {count} x {error}")
    return passed


def throughput_scenario(options: argparse.Namespace, name: str) -> bool:
    """Both runs of a round write new keys, the second at a limit of what the first has stored."""
    free, evicting = [], []
    with running(options, 3, ["--maxmemory-policy", options.policy]) as nodes:
        load = Load(nodes, one_tag=False)
        for _ in range(3):
            cli(options.port, "config", "set", "maxmemory", "0")
            for node in nodes:
                cli(node.port, "flushall")
            load.rate(64, 1)
            free.append(load.rate(64, 3))
            cli(options.port, "config", "set", "maxmemory", str(sum(nodes[0].groups("bytes"))))
            load.rate(64, 1)
            evicting.append(load.rate(64, 3))
    with_limit, without = statistics.median(evicting), statistics.median(free)
    print(f"{name:14} {with_limit:.0f} SET/s while evicting, {without:.0f} without: {with_limit / without:.2f}")
    return not load.errors


def empty_scenario(options: argparse.Namespace, name: str) -> bool:
    sizes = []
    for count in (1, 3):
        with running(options, count, []) as nodes:
            time.sleep(2)
            sizes.append(max(node.charge() for node in nodes))
    passed = max(sizes) <= EMPTY_BYTES_MAX
    verdict = "" if passed else "  FAILED"
    print(f"{name:14} {sizes[0] / MB:.1f} MB alone, {sizes[1] / MB:.1f} MB as one of three{verdict}")
    return passed


# Keys, value size, and the request that removes a key. Without a request, FLUSHALL removes all.
REMOVALS: dict[str, tuple[int, int, tuple[bytes, ...] | None]] = {
    "delete-64b": (1_000_000, 64, (b"DEL",)),
    "delete-1kb": (200_000, 1000, (b"DEL",)),
    "delete-10kb": (20_000, 10_000, (b"DEL",)),
    "expire-1kb": (200_000, 1000, (b"PEXPIRE", b"1000")),
    "flush-1kb": (200_000, 1000, None),
}


def removal_scenario(options: argparse.Namespace, name: str) -> bool:
    """Removes 99 % of the keys, chosen at random."""
    count, size, request = REMOVALS[name]
    keys = [b"key:%012d" % number for number in range(count)]
    with running(options, 1, []) as [node]:
        empty = node.charge()
        send_all(node.port, (encode(b"SET", key, b"v" * size) for key in keys))
        full, left = node.charge(), count // 100 if request else 0
        if request:
            send_all(node.port, (encode(request[0], key, *request[1:]) for key in random.sample(keys, count - left)))
        else:
            cli(node.port, "flushall")
        began, bound = time.monotonic(), empty + left * (KEY_BYTES + size) + LEFT_BYTES_MAX
        passed = wait_for(lambda: node.charge() <= bound, RETURN_SECONDS_MAX)
        seconds = time.monotonic() - began
        time.sleep(4)
        print(
            f"{name:14} empty {empty / MB:.0f} MB, full {full / MB:.0f} MB, {bound / MB:.0f} MB after {seconds:.1f} s, "
            f"then {node.charge() / MB:.0f} MB{'' if passed else '  FAILED'}"
        )
    return passed


SCENARIOS: dict[str, Callable[[argparse.Namespace, str], bool]] = {
    "empty": empty_scenario,
    **dict.fromkeys(REMOVALS, removal_scenario),
    **dict.fromkeys(WRITES, write_scenario),
    "throughput": throughput_scenario,
}
# The runs with changing sizes and with kills include these value sizes.
DEFAULT_SCENARIOS = [name for name in SCENARIOS if name not in ("1kb", "40kb", "tag-1kb")]


def main() -> None:
    parser = make_parser(__doc__, port=19000)
    parser.add_argument("--only", nargs="+", choices=SCENARIOS, default=DEFAULT_SCENARIOS, metavar="SCENARIO",
                        help=", ".join(SCENARIOS))  # fmt: skip
    parser.add_argument("--limit-mb", type=int, default=330)
    parser.add_argument("--policy", default="allkeys-lru")
    parser.add_argument("--times", type=float, default=6, help="bytes written, in multiples of the limit")
    parser.add_argument("--kvorum-flags", default="")
    options = parser.parse_args()
    options.limit = options.limit_mb * MB
    results = []
    for name in options.only:
        results.append(SCENARIOS[name](options, name))
        sys.stdout.flush()
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
