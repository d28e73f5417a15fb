"""Drives every write command, and looks for memory beyond the limit and for work that grows faster than its job.

Each family of cases.py runs at one and at ten times a size, pipelined and not, on a cluster whose third node is down.
Then the leader is killed and restarted, and the third node catches up. Pipelined runs keep their whole log, so all of
it is replayed; the others take snapshots often. The exit status is 1 if a load fails by the rule in rule.py, or leaves
replicas that differ.
"""

import argparse
import itertools
import re
import resource
import shutil
import socket
import sys
import threading
import unittest
from collections.abc import Iterator
from contextlib import suppress

from harness.client import ask, cli, connect, encode
from harness.nodes import MB, Launcher, Node, cluster, launcher, pause_rebalance, wait_for, wait_on
from harness.options import make_parser
from harness.standby import becomes_equal, catch_up, url_of

from sweep import test_rule
from sweep.cases import FAMILIES, NOT_SWEPT, SCRIPTS, Family, Kind
from sweep.known import read_known
from sweep.probes import Health, Meter, deaths, explain, longest_stretch, reset_peaks, settle
from sweep.rule import CONTROL, judge_charge, judge_errors
from sweep.verdict import Run, Verdict

MEMORY_LIMIT = 215 * MB
MAXMEMORY = 100 * MB
# For a family with `evict-only`. Its protected keys take about half of this at the larger size.
CACHE_MAXMEMORY = 32 * MB
# Protects the machine from a node that ignores its limit.
MEMORY_CAP = 3 << 30
# Holds the log of one cold load and its setup. Spilling keeps twice this much of the disk free.
SPILLING_LOG = "1gb"
LONG_LOG = "64gb"
SPILLING = ["--spill-max", "4gb"]
SPREAD = ["--spread", "cache:", "--groups", "3"]
NOTIFYING = ["--notify-keyspace-events", "KEAm"]
# A request must not be refused because a busy machine delays an election. The election itself is a cost.
PATIENT = ["--park-ms-max", "30000"]
REFUSED_WITH_SPREAD = ("SWAPDB", "MULTI; KEYS *", "call('KEYS','*')")
# This many blocks push the keys to the spill disk at the smaller size too, so that both sizes do the same kind of job.
BALLAST = 3000
BULK = 1000
LIBRARY = b"#!lua name=sweep\nredis.register_function('one', function() return 1 end)"
PONG = b"+PONG\r\n"
# How long a node must have been idle before a load.
IDLE_SECONDS = 0.05
# A recount of the cache's keys begins at a later tick, so a node must be idle for longer to have finished it.
RECOUNTED_IDLE_SECONDS = 0.3


def is_chosen(options: argparse.Namespace, family: str, load: str) -> bool:
    is_refused = any(part in load for part in REFUSED_WITH_SPREAD) if options.spread else family == "split"
    return not is_refused and bool(re.search(options.only, f"{family} {load}"))


def repetitions(kind: Kind, size: int) -> int:
    return {"small": size // 200, "bulk": size // BULK, "amplifying": 12, "removing": 1, "pair": 2}[kind]


def ballast(family: Family) -> bytes:
    if family.evict_only:
        return b"".join(encode(b"SET", b"page:%d" % key, b"p" * 1000) for key in range(CACHE_MAXMEMORY // 1000))
    return b"".join(encode(b"SET", b"%d" % key, b"b" * 64_000) for key in range(BALLAST * family.spills))


def expand(template: str, kind: Kind, size: int, blobs: dict[bytes, bytes]) -> list[bytes]:
    """The encoded requests of each repetition."""
    values = {"n": size, "tenth": size // 10, "end": 64 * size, "bits": 512 * size}

    def fill(text: str, number: int) -> str:
        values["i"] = values["j"] = number
        values["r"] = scattered = number * 7919 % size + 1
        values["d"] = scattered * 511
        return text.format_map(values)

    def request(line: str, number: int) -> bytes:
        copies = range((number - 1) * BULK + 1, number * BULK + 1)
        many = range(1, size // 10 + 1)
        if line.startswith(" * "):
            return b"".join(request(line[2:], copy) for copy in many)
        line = re.sub(r"(?<= )\[\[(.*?)\]\]", lambda part: " ".join(fill(part[1], copy) for copy in many), line)
        line = re.sub(r"(?<= )\[(.*?)\]", lambda part: " ".join(fill(part[1], copy) for copy in copies), line)
        return encode(*(blobs.get(word) or word.replace(b"~", b" ") for word in fill(line, number).encode().split()))

    numbers = range(1, repetitions(kind, size) + 1)
    return [b"".join(request(line, number) for line in template.split(";")) for number in numbers]


def send(port: int, pipelines: list[bytes]) -> list[str]:
    """Sends each pipeline when the one before is answered. Returns the error replies."""
    errors: list[str] = []
    with socket.create_connection(("127.0.0.1", port), timeout=600) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for pipeline in pipelines:
            sender = threading.Thread(target=connection.sendall, args=(pipeline + encode(b"PING"),))
            sender.start()
            replies = bytearray(b"\n")
            while not replies.endswith(PONG):
                if not (more := connection.recv(MB)):
                    raise ConnectionResetError("the connection was closed")
                replies += more
            sender.join()
            errors += (error.decode() for error in re.findall(rb"\n-([A-Z]{3,} [ -~]*)\r", replies))
    return errors


def fetch(port: int, *words: bytes) -> bytes:
    """A bulk reply. Anything else ends the program."""
    with connect(port) as connection, connection.makefile("rb") as replies:
        connection.sendall(encode(*words))
        if not (length := re.fullmatch(rb"\$(\d+)\r\n", line := replies.readline())):
            sys.exit(f"sweep: {b' '.join(words).decode()} was answered with {line!r}")
        return replies.read(int(length[1]))


def cap(node: Node) -> None:
    resource.prlimit(node.process.pid, resource.RLIMIT_DATA, (MEMORY_CAP, MEMORY_CAP))


def discard_notifications(node: Node) -> None:
    """Subscribes to all keyspace events, and reads them on a thread of its own until the connection ends."""
    connection = connect(node.port)
    connection.sendall(encode(b"PSUBSCRIBE", b"__key*__:*"))
    if b"psubscribe" not in connection.recv(MB):
        sys.exit(f"sweep: the node at port {node.port} has refused the subscription")
    connection.settimeout(None)

    def read() -> None:
        with connection, suppress(OSError):
            while connection.recv(MB):
                pass

    threading.Thread(target=read, daemon=True).start()


def start_nodes(launch: Launcher, options: argparse.Namespace, port: int, count: int, flags: list[str]) -> list[Node]:
    flags = flags + SPREAD * options.spread + NOTIFYING * options.notifications + PATIENT
    nodes = launch.kvorum(options.kvorum, port, count, flags)
    if options.notifications:
        for node in nodes:
            discard_notifications(node)
    if options.spread:
        # A standby's digest equals its source's only while each slot lies in the same group on both sides.
        pause_rebalance(options.kvorum, port)
    return nodes


def leader_first(nodes: list[Node]) -> list[Node]:
    """With --spread, that is the leader of the home keys."""
    leader = cli(nodes[0].port, "cluster", "hashslot", "k").strip()
    return sorted(nodes, key=lambda node: not leader.endswith(f":{node.port}"))


def start_standby(launch: Launcher, options: argparse.Namespace, source: list[Node], flags: list[str]) -> Node:
    url = url_of(node.port for node in source)
    standby = start_nodes(launch, options, options.port + 4, 1, [*flags, "--standby-of", url])[0]
    cap(standby)
    catch_up(standby)
    return standby


def note_peaks(run: Run, nodes: list[Node]) -> None:
    """Adds the highest charge and the longest stretch of the nodes."""
    peak_bytes = max(node.peak_charge() for node in nodes)
    run.amounts["stretch"], command = longest_stretch(nodes)
    run.notes += [f"charge {peak_bytes // MB} MB", f"stretch in {command}"]
    run.faults += judge_charge(peak_bytes, MEMORY_LIMIT)


class Site:
    """The servers on which loads of one family run, at one size."""

    def __init__(self, options: argparse.Namespace, family: Family, size: int, way: str) -> None:
        self.options, self.family, self.size, self.way = options, family, size, way
        self.is_large = size > options.size
        self.blobs = {b"VALUE": b"v" * 32, b"BLOCK": b"b" * 64_000, b"PAGE": b"p" * 1000, b"LIBRARY": LIBRARY}
        self.blobs |= {b"LARGE": b"l" * 16 * size, **SCRIPTS}
        self.setup = b"".join(family.create_index() + expand(family.setup, "bulk", size, self.blobs)) + ballast(family)
        self.health = Health()
        # The running members of the cluster, of which the first leads.
        self.nodes: list[Node] = []
        self.standbys: list[Node] = []

    def run(self, loads: list[tuple[Kind, str]]) -> Iterator[Run]:
        with launcher() as launch:
            absent, load = self.start(launch), ""
            try:
                for kind, load in loads:
                    yield from self.measure(kind, load)
                load = "all loads"
                for standby in self.standbys:
                    # The third node needs the space.
                    standby.kill()
                    shutil.rmtree(standby.place)
                self.standbys = []
                applied = [max(own) for own in zip(*(node.groups("applied") for node in self.nodes), strict=True)]
                self.nodes[0].kill()
                yield self.recover(self.nodes[0], applied, Run(load, f"{self.way}, restart", self.is_large))
                for node in absent:
                    self.nodes.append(node)
                    yield self.recover(node, applied, Run(load, f"{self.way}, catching up", self.is_large))
            except OSError as error:
                yield Run(load, self.way, self.is_large, faults=explain(error, self.nodes + self.standbys))

    def start(self, launch: Launcher) -> list[Node]:
        """Returns the third node, which is down, if there is one."""
        limits = SPILLING if self.family.spills else ["--maxmemory", str(MAXMEMORY)]
        if self.family.evict_only:
            limits = ["--maxmemory", str(CACHE_MAXMEMORY), "--evict-only", self.family.evict_only]
        long_log = SPILLING_LOG if self.family.spills else LONG_LOG
        flags = ["--cluster-enabled", "no", *limits, "--appendfsync", "everysec", "--threads", "2"]
        flags += ["--log-bytes-max", long_log if self.way == "pipelined" else "32mb"]
        flags += ["--memory-limit", str(MEMORY_LIMIT)]
        nodes = leader_first(start_nodes(launch, self.options, self.options.port, self.options.nodes, flags))
        self.standbys = [start_standby(launch, self.options, nodes, flags)] if self.options.standby else []
        self.nodes, absent = nodes[:2], nodes[2:]
        for node in absent:
            node.kill()
        wait_on(self.nodes, lambda: ask(nodes[0].port, "FLUSHALL") == "OK", "elect leaders")
        for node in self.nodes:
            cap(node)
        return absent

    def prepare(self, kind: Kind, template: str) -> list[bytes]:
        """Gives the cluster the family's data and nothing else. Returns the load's requests."""
        port = self.nodes[0].port
        errors = send(port, [encode(b"FLUSHALL", b"SYNC") + self.setup, encode(b"FUNCTION", b"FLUSH")])
        if "PAYLOAD" in template:
            self.blobs[b"PAYLOAD"] = fetch(port, b"DUMP", b"k")
        if "LIBRARIES" in template:
            errors += send(port, [encode(b"FUNCTION", b"LOAD", LIBRARY)])
            self.blobs[b"LIBRARIES"] = fetch(port, b"FUNCTION", b"DUMP")
            errors += send(port, [encode(b"FUNCTION", b"FLUSH")])
        if errors:
            sys.exit(f"sweep: cannot set up `{template}`: {errors[0]}")
        for standby in self.standbys:
            catch_up(standby)
        requests = expand(template, kind, self.size, self.blobs)
        return [b"".join(requests)] if self.way == "pipelined" else requests

    def measure(self, kind: Kind, template: str) -> Iterator[Run]:
        # An election during an earlier load may have moved the leader.
        self.nodes = leader_first(self.nodes)
        leader, requests = self.nodes[0], self.prepare(kind, template)
        settle(leader, IDLE_SECONDS)
        reset_peaks(self.nodes + self.standbys)
        meter = Meter(leader)
        errors = send(leader.port, requests)
        if self.family.evict_only:
            settle(leader, RECOUNTED_IDLE_SECONDS)
        run = Run(template, self.way, self.is_large, meter.amounts(), judge_errors(errors))
        note_peaks(run, self.nodes)
        if errors and not judge_errors(errors):
            run.notes.append("refused")
            # The data is far below the limits, so no documented limit applies to a removal.
            run.faults += ["a removal was refused"] * (kind == "removing")
        run.faults += self.health.faults(self.nodes)
        yield run
        for standby in self.standbys:
            catch_up(standby)
            run = Run(template, f"{self.way}, to the standby", self.is_large)
            note_peaks(run, [standby, leader])
            run.faults += ["the standby differs"] * (not becomes_equal(standby, leader))
            run.faults += self.health.faults([standby, *self.nodes])
            yield run

    def recover(self, node: Node, applied: list[int], run: Run) -> Run:
        """Starts the node, and waits until its groups have applied so far. A lone node's data is not compared."""
        others = [other for other in self.nodes if other is not node][-1:]
        node.start()
        cap(node)

        def has_caught_up() -> bool:
            pairs = itertools.zip_longest(node.groups("applied"), applied, fillvalue=-1)
            return all(own >= goal for own, goal in pairs)

        run.faults += ["it has not caught up"] * (not wait_for(lambda: bool(deaths([node])) or has_caught_up(), 600))
        if run.faults or deaths([node]):
            run.faults += deaths([node])
            return run
        peak_bytes = node.peak_charge()
        run.notes += [f"charge {peak_bytes // MB} MB", f"{node.cpu_seconds():.1f} s of CPU"]
        run.faults += judge_charge(peak_bytes, MEMORY_LIMIT)
        run.faults += ["the replicas differ" for other in others if not becomes_equal(node, other)]
        run.faults += self.health.faults(self.nodes)
        return run


def sweep(verdict: Verdict, options: argparse.Namespace, name: str, way: str) -> None:
    family = FAMILIES[name]

    def run_loads(templates: list[str]) -> Iterator[Run]:
        loads = [(kind, template) for kind, template in family.loads() if template in templates]
        for size in (options.size, 10 * options.size):
            site = Site(options, family, size, way)
            # A cold load logs up to 700 MB with its setup. Each gets new nodes, so that the logs do not add up.
            for share in [[load] for load in loads] if family.spills else [loads]:
                yield from site.run(share)

    verdict.judge(name, [template for _, template in family.loads() if is_chosen(options, name, template)], run_loads)


def writes_without_a_load(options: argparse.Namespace) -> set[str]:
    with cluster(options.kvorum, options.port, 1) as nodes:
        writes = set(cli(nodes[0].port, "acl", "cat", "write").split())
    if not writes:
        sys.exit("sweep: the node has named no writes")
    templates = (template for family in FAMILIES.values() for _, template in family.loads())
    requests = [line.lower().split() for template in templates for line in template.split(";")]
    return writes - NOT_SWEPT - {"|".join(words[:count]) for words in requests for count in (1, 2)}


def main() -> None:
    parser = make_parser(__doc__, port=7601)
    parser.add_argument("--size", type=int, default=25_000, help="the smaller size, in whole thousands [25000]")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=3, help="servers [3]")
    parser.add_argument("--pipelined", action="store_true", help="leaves out the runs that wait for each reply")
    parser.add_argument("--only", default="", metavar="REGEX", help="runs the loads whose family and template match")
    parser.add_argument("--notifications", action="store_true", help="gives each server a subscriber to all events")
    parser.add_argument("--standby", action="store_true", help="also checks a standby that follows each load")
    parser.add_argument("--spread", action="store_true", help="runs at home in three groups, with split transactions")
    parser.add_argument("--check", action="store_true", help="only checks the rule, .ci/known and the list of loads")
    options = parser.parse_args()
    if options.size <= 0 or options.size % BULK:
        parser.error("--size takes whole thousands")
    verdict = Verdict("writes", read_known())
    if missing := writes_without_a_load(options):
        sys.exit(f"sweep: bench/sweep/cases.py has no load for {', '.join(sorted(missing))}")
    if options.check:
        tests = unittest.defaultTestLoader.loadTestsFromModule(test_rule)
        sys.exit(not unittest.TextTestRunner(buffer=True).run(tests).wasSuccessful())
    verdict.begin()
    for name in FAMILIES:
        sweep(verdict, options, name, "pipelined")
        # One by one, the commits take twice as long as the control's small job, and its time grows only 47 times.
        if not options.pipelined and name != CONTROL:
            sweep(verdict, options, name, "one by one")
    verdict.end()


if __name__ == "__main__":
    main()
