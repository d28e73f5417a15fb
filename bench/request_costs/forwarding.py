"""Forwarded GETs and SETs beside direct ones, and how long plain clients wait after `kill -9` of the leader.

Three nodes run with `--cluster-enabled no` and one group. bench/load drives 50 clients, once on the leader (direct) and
once on another node (forwarded). The cases take turns, and each ratio is the median of the rounds' ratios.

Then the leader is killed and started again several times, while a client on each other node repeats a SET, and another
a GET. A kill's figure is the time until all four have had a reply to a request that they sent after the kill.

With --baseline, a second cluster runs that binary, and its SETs take turns with the first cluster's instead.
"""

import json
import socket
import statistics
import subprocess
import sys
import threading
import time

from harness.client import cli, connect, encode, exchange
from harness.nodes import Node, cluster, pause_rebalance, wait_for
from harness.options import make_parser, program
from harness.rounds import ratio, spread
from systems import load_binary

FLAGS = ["--cluster-enabled", "no"]
CLIENTS = 50
KEYS = 100_000
CASES = [(command, pipeline) for pipeline in (1, 16) for command in ("GET", "SET")]
RATIO_TARGET = 0.6
OUTAGE_MS_TARGET = 600
PATIENCE_SECONDS = 60
# A probe's request and its reply, which is one line: the key that the GET reads does not exist.
PROBES = [(encode(b"SET", b"probe", b"1"), b"+OK\r\n"), (encode(b"GET", b"absent"), b"$-1\r\n")]


def roles(nodes: list[Node]) -> tuple[Node, list[Node]]:
    """The leader and the other nodes."""
    leaders: list[Node] = []

    def has_one_leader() -> bool:
        leaders[:] = [node for node in nodes if "role=leader" in cli(node.port, "info")]
        return len(leaders) == 1

    if not wait_for(has_one_leader, PATIENCE_SECONDS):
        sys.exit(f"forwarding: expected one leading node, found {len(leaders)}")
    return leaders[0], [node for node in nodes if node is not leaders[0]]


def rate(port: int, flags: list[str]) -> float:
    command = [load_binary(), "--port", str(port), "--clients", str(CLIENTS)]  # type: ignore[no-untyped-call]
    figures = json.loads(subprocess.check_output([*command, "--keys", str(KEYS), *flags]))
    if figures["failed"] or figures["missing"] or figures["moved"]:
        sys.exit(f"forwarding: {flags} on port {port} met errors, missing keys or redirections: {figures}")
    return float(figures["rps"])


def measure_pair(nodes: list[Node], case: tuple[str, int], seconds: float, turn: int) -> tuple[float, float]:
    """The forwarded rate and the direct rate. Which is measured first depends on `turn`."""
    command, pipeline = case
    flags = ["--pipeline", str(pipeline), "--seconds", str(seconds)]
    flags += ["--sets", str(int(command == "SET")), "--gets", str(int(command == "GET"))]
    for _ in range(3):
        leader, others = roles(nodes)
        follower = others[0]
        terms = leader.groups("term")
        rates = {node: rate(node.port, flags) for node in ([leader, follower] if turn % 2 else [follower, leader])}
        if leader.groups("term") == terms:
            return rates[follower], rates[leader]
        print("there was an election; measuring that pair again", flush=True)
    sys.exit("forwarding: the leader keeps changing")


def compare_rates(nodes: list[Node], rounds: int, seconds: float) -> None:
    rate(roles(nodes)[0].port, ["--fill", "yes", "--pipeline", "16"])
    pairs: dict[tuple[str, int], list[tuple[float, float]]] = {case: [] for case in CASES}
    for turn in range(rounds):
        for case in CASES:
            pairs[case].append(measure_pair(nodes, case, seconds, turn))
        latest = ("{} P={} {:.0f}/s of {:.0f}/s".format(*case, *pairs[case][-1]) for case in CASES)
        print(", ".join(latest), flush=True)
    for (command, pipeline), rates in pairs.items():
        forwarded, direct = (statistics.median(side) for side in zip(*rates, strict=True))
        verdict = f"{ratio(*zip(*rates, strict=True))}, target {RATIO_TARGET}"
        print(f"{command} P={pipeline:<2} {forwarded:8.0f}/s forwarded against {direct:8.0f}/s direct: {verdict}")


def compare_builds(nodes: list[Node], baseline: list[Node], rounds: int, seconds: float) -> None:
    for each in (nodes, baseline):
        rate(roles(each)[0].port, ["--fill", "yes", "--pipeline", "16"])
    for case in (case for case in CASES if case[0] == "SET"):
        ratios = []
        for turn in range(rounds):
            step = -1 if turn // 2 % 2 else 1
            new, old = [measure_pair(each, case, seconds, turn) for each in [nodes, baseline][::step]][::step]
            ratios.append((new[0] / old[0], new[1] / old[1]))
        for name, side in zip(("forwarded", "direct"), zip(*ratios, strict=True), strict=True):
            print(f"SET P={case[1]:<2} {name} against the baseline: {spread(side)}", flush=True)


class Probe(threading.Thread):
    """A plain client that repeats one request until one that it sent after the kill succeeds."""

    def __init__(self, port: int, request: bytes, reply: bytes) -> None:
        super().__init__(daemon=True)
        self.port, self.request, self.reply = port, request, reply
        self.is_working = threading.Event()
        self.dead_at, self.served_at = float("inf"), float("inf")
        self.errors = self.disconnections = 0
        self.start()

    def run(self) -> None:
        while self.served_at == float("inf"):
            try:
                with connect(self.port) as connection:
                    self.repeat(connection)
            except OSError:
                self.disconnections += 1
                time.sleep(0.001)

    def repeat(self, connection: socket.socket) -> None:
        while True:
            sent_at = time.monotonic()
            if exchange(connection, self.request, 1) != self.reply:
                self.errors += 1
            elif sent_at > self.dead_at:
                self.served_at = time.monotonic()
                return
            else:
                self.is_working.set()
            time.sleep(0.001)


def measure_kill(nodes: list[Node]) -> float:
    """Milliseconds from the signal until all probes are served."""
    leader, others = roles(nodes)
    probes = [Probe(node.port, request, reply) for node in others for request, reply in PROBES]
    if not all(probe.is_working.wait(PATIENCE_SECONDS) for probe in probes) or roles(nodes)[0] is not leader:
        sys.exit("forwarding: the cluster is not steady before the kill")
    killed_at = time.monotonic()
    leader.kill()
    for probe in probes:
        probe.dead_at = time.monotonic()
    if not wait_for(lambda: not any(probe.is_alive() for probe in probes), PATIENCE_SECONDS):
        sys.exit("forwarding: the clients were not served again")
    outage_ms = 1000 * (max(probe.served_at for probe in probes) - killed_at)
    errors, closed = sum(probe.errors for probe in probes), sum(probe.disconnections for probe in probes)
    print(f"kill of port {leader.port}: {outage_ms:.0f} ms, {errors} errors, {closed} connections closed", flush=True)
    leader.start()
    applied = max(max(node.groups("applied")) for node in others)
    if not wait_for(lambda: max(leader.groups("applied"), default=0) >= applied, PATIENCE_SECONDS):
        sys.exit("forwarding: the killed node did not catch up")
    # A node that has just started does not vote at once.
    time.sleep(2)
    return outage_ms


def main() -> None:
    parser = make_parser(__doc__, port=19300)
    parser.add_argument("--baseline", type=program, help="another binary to compare with")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=3, help="of each case, direct and forwarded, in each round")
    parser.add_argument("--kills", type=int, default=10)
    given = parser.parse_args()
    load_binary()  # type: ignore[no-untyped-call]  # Built first: a compiler beside the nodes causes elections.
    with cluster(given.kvorum, given.port, 3, FLAGS) as nodes:
        # The scheduler would hand the leadership back to a node that has returned.
        pause_rebalance(given.kvorum, given.port)
        if given.baseline:
            with cluster(given.baseline, given.port + 100, 3, FLAGS) as baseline:
                compare_builds(nodes, baseline, given.rounds, given.seconds)
        elif given.rounds:
            compare_rates(nodes, given.rounds, given.seconds)
        if outages := [measure_kill(nodes) for _ in range(given.kills)]:
            outage = f"{statistics.median(outages):.0f} ms ({min(outages):.0f} to {max(outages):.0f})"
            print(f"served again after kill -9 of the leader: {outage}, target {OUTAGE_MS_TARGET}")


if __name__ == "__main__":
    main()
