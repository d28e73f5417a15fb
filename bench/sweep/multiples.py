"""Looks for stalls and for memory in the work that a node's keys or its listeners multiply.

The family `keys` runs each command and background task that goes over all keys, on 300,000 and on 3 million keys. The
family `pushes` sends each kind of push to 100 and to 1,000 clients that read. The loads are in multiplied.py, and are
judged by rule.py. The notes have the longest wait of another client, which is wall time and so fails nothing. The exit
status is 1 if anything is found.
"""

import argparse
import re
import resource
import selectors
import socket
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial

from harness.client import ask, cli, connect, encode
from harness.nodes import MB, Node, launcher, wait_on
from harness.options import make_parser

from sweep.known import read_known
from sweep.main import BULK, PATIENT, expand, leader_first, send
from sweep.multiplied import BLOBS, MARK, OVER_KEYS, PUSHES, Pushes, Site
from sweep.probes import Health, Meter, explain, longest_stretch, reset_peaks
from sweep.rule import added_bytes_max, judge_charge, judge_errors
from sweep.stalls import Charges
from sweep.verdict import Run, Verdict

FLAGS = ["--cluster-enabled", "no", "--threads", "2", "--notify-keyspace-events", "Egx", *PATIENT]
ON_DISK = ["--appendfsync", "no", "--log-bytes-max", "64gb"]
IN_MEMORY = ["--storage", "memory"]
PROBE_PAUSE_SECONDS = 0.02
# The clients count as lacking pushes when none has arrived for this long.
SILENT_SECONDS_MAX = 30


@contextmanager
def probing(node: Node, run: Run) -> Iterator[None]:
    """Reads a key meanwhile, and notes the longest wait. Any reply counts, since a load may end the quorum."""
    waits, is_over = [0.0], threading.Event()

    def probe() -> None:
        with connect(node.port) as connection:
            while not is_over.wait(PROBE_PAUSE_SECONDS):
                began = time.monotonic()
                connection.sendall(encode(b"GET", b"probe"))
                connection.recv(MB)
                waits.append(time.monotonic() - began)

    thread = threading.Thread(target=probe)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
        run.notes.append(f"a GET waits {max(waits) * 1000:.0f} ms")


def note_stretch(run: Run, nodes: list[Node]) -> None:
    run.amounts["stretch"], command = longest_stretch(nodes)
    run.notes.append(f"stretch in {command}")


def sweep_keys(options: argparse.Namespace, names: list[str]) -> Iterator[Run]:
    for size in (options.keys // 10, options.keys):
        fill = expand("MSET [k{j} {j}]", "bulk", size, {})
        for is_in_memory in (False, True):
            if own := [name for name in names if OVER_KEYS[name].is_in_memory == is_in_memory]:
                yield from run_over_keys(options, own, size, fill)


def run_over_keys(options: argparse.Namespace, names: list[str], size: int, fill: list[bytes]) -> Iterator[Run]:
    """The loads must all have the same storage."""
    health = Health()
    with launcher() as launch:
        flags = FLAGS + (IN_MEMORY if OVER_KEYS[names[0]].is_in_memory else ON_DISK)
        nodes = launch.kvorum(options.kvorum, options.port, 3, flags)
        for name in names:
            run, load = Run(name, "all nodes", is_large=size == options.keys), OVER_KEYS[name]
            try:
                nodes = leader_first(nodes)
                if cli(nodes[0].port, "dbsize").strip() != str(size) and (errors := send(nodes[0].port, fill)):
                    sys.exit(f"sweep: cannot set up `{name}`: {errors[0]}")
                site = Site(launch, options.kvorum, nodes, flags, size)
                site.settle()
                reset_peaks(nodes)
                meter = Meter(nodes[0])
                with probing(nodes[0], run):
                    run.faults += judge_errors(load.run(site))
                    site.settle()
                amounts = meter.amounts()
                # A new group counts its entries and terms from zero.
                run.amounts = {"time": amounts["time"]} if load.replaces_groups else amounts
                note_stretch(run, nodes)
                run.faults += health.faults(nodes)
            except OSError as error:
                run.faults += explain(error, nodes)
                yield run
                return
            yield run


def sweep_pushes(options: argparse.Namespace, names: list[str]) -> Iterator[Run]:
    health, charges = Health(), Charges()
    with launcher() as launch:
        nodes = launch.kvorum(options.kvorum, options.port, 3, FLAGS + IN_MEMORY)
        proxy = launch.proxy(options.kvorum, options.port + 3, nodes)
        wait_on([proxy], lambda: ask(proxy.port, "SET probe 1") == "OK", "serve")
        for name in names:
            for way, count in [(way, count) for way in ("leader", "proxy") for count in (100, 1000)]:
                run, nodes = Run(name, way, is_large=count > 100), leader_first(nodes)
                try:
                    measure_pushes(run, PUSHES[name], nodes[0], proxy if way == "proxy" else nodes[0], count, charges)
                    run.faults += health.faults(nodes)
                except OSError as error:
                    run.faults += explain(error, [*nodes, proxy])
                    yield run
                    return
                yield run


def requests_of(template: str, number: int = 0) -> bytes:
    """`CLIENT_NUMBER` stands for `number`. A template is sent once, and its copies are as for 10,000 elements."""
    return expand(template.replace("CLIENT_NUMBER", str(number)), "removing", 10 * BULK, BLOBS)[0] if template else b""


def measure_pushes(run: Run, load: Pushes, leader: Node, home: Node, count: int, charges: Charges) -> None:
    """The clients listen at `home`, whose work is measured. The leader gets the requests."""
    run.faults += judge_errors(send(leader.port, [encode(b"FLUSHALL") + requests_of(load.setup)]))
    with ExitStack() as stack:
        clients = [stack.enter_context(connect(home.port)) for _ in range(count)]
        common = requests_of(load.listen)
        for number, client in enumerate(clients):
            client.sendall((requests_of(load.listen, number) if "NUMBER" in load.listen else common) + encode(b"PING"))
            replies = b""
            while b"pong" not in replies.lower():
                replies += client.recv(MB) or sys.exit(f"sweep: a client of `{run.load}` is closed at once")
        requests = requests_of(load.requests)
        charges.begin([home])
        meter, seconds = Meter(leader), home.cpu_seconds()
        with probing(home, run):
            sender = threading.Thread(target=lambda: run.faults.extend(judge_errors(send(leader.port, [requests]))))
            sender.start()
            lacking_count, client_bytes = hear(clients, load)
            sender.join()
        milliseconds, added_bytes = (home.cpu_seconds() - seconds) * 1000, charges.added_bytes()
        run.amounts = meter.amounts() | {"time": milliseconds}
        note_stretch(run, [home])
    run.notes += [f"each client gets {client_bytes // 1000} KB", f"added {added_bytes // MB} MB"]
    run.faults += [f"{lacking_count} clients lack pushes"] * (lacking_count > 0)
    run.faults += judge_charge(added_bytes, added_bytes_max(client_bytes, {}))


def hear(clients: list[socket.socket], load: Pushes) -> tuple[int, int]:
    """Reads until all clients have their marks. Returns how many lack some, and the most bytes that one has read."""
    marks, sizes = dict.fromkeys(clients, 0), dict.fromkeys(clients, 0)
    with selectors.DefaultSelector() as selector:
        for client in clients:
            selector.register(client, selectors.EVENT_READ, client)
        while selector.get_map() and (ready := selector.select(SILENT_SECONDS_MAX)):
            for client in (key.data for key, _ in ready):
                data = client.recv(MB)
                marks[client] += data.count(load.mark or MARK)
                sizes[client] += len(data)
                if not data or marks[client] >= load.mark_count:
                    selector.unregister(client)
    return sum(count < load.mark_count for count in marks.values()), max(sizes.values())


def main() -> None:
    parser = make_parser(__doc__, port=7661)
    parser.add_argument("--keys", type=int, default=3_000_000, help="of the large job, in ten thousands [3000000]")
    parser.add_argument("--only", default="", metavar="REGEX", help="runs the loads whose family and name match")
    options = parser.parse_args()
    if options.keys <= 0 or options.keys % (10 * BULK):
        parser.error("--keys takes whole ten thousands")
    _, open_files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (open_files_max, open_files_max))
    verdict = Verdict("multiples", read_known())
    verdict.begin()
    for family, names, sweep in [("keys", list(OVER_KEYS), sweep_keys), ("pushes", list(PUSHES), sweep_pushes)]:
        if chosen := [name for name in names if re.search(options.only, f"{family} {name}")]:
            verdict.judge(family, chosen, partial(sweep, options))
    verdict.end()


if __name__ == "__main__":
    main()
