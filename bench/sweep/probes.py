"""Reads from running nodes what rule.py judges: their work, their stretches, their deaths and their exceeded bounds."""

import http.client
import re
import sys
import time
from collections import defaultdict
from contextlib import closing, suppress
from pathlib import Path

from harness.client import LOOPBACK, SILENT_SECONDS_MAX, ask, info
from harness.nodes import HTTP_PORT_OFFSET, Node, wait_for

from sweep.rule import Amounts

BOUNDS_EXCEEDED = "kvorum_memory_bounds_exceeded_total"
LOANS = "kvorum_memory_loans_total"
# A process closes its sockets before its parent learns of its end.
EXIT_SECONDS_MAX = 5
# A node that takes less than this share of a core has no work left from before.
IDLE_SHARE_MAX = 0.06
IDLE_WAIT_SECONDS_MAX = 30


class Meter:
    """Measures a node's work from now on. Reading the metrics is not part of the processor time."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.counts = counts(node)
        self.seconds = node.cpu_seconds()

    def amounts(self) -> Amounts:
        milliseconds = (self.node.cpu_seconds() - self.seconds) * 1000
        return {"time": milliseconds} | {name: count - self.counts[name] for name, count in counts(self.node).items()}


def metrics(node: Node) -> dict[str, float]:
    """Each metric, summed over its labels. Ends the program if the node does not count exceeded bounds."""
    port = node.port + HTTP_PORT_OFFSET
    with closing(http.client.HTTPConnection(LOOPBACK, port, timeout=SILENT_SECONDS_MAX)) as connection:
        connection.request("GET", "/metrics")
        text = connection.getresponse().read().decode()
    sums: dict[str, float] = defaultdict(float)
    for name, value in re.findall(r"(?m)^(kvorum_\w+)(?:\{.*\})? (\S+)$", text):
        sums[name] += float(value)
    if missing := {BOUNDS_EXCEEDED, LOANS} - sums.keys():
        sys.exit(f"sweep: the node at port {node.port} has no metric {' or '.join(sorted(missing))}")
    return dict(sums)


def counts(node: Node) -> Amounts:
    """Mostly from INFO, because the metrics for these figures are sampled on a timer."""
    figures = info(node.port)
    groups = [dict(re.findall(r"(\w+)=(\w+)", text)) for name, text in figures.items() if re.match(r"group_\d", name)]
    if not groups:
        sys.exit(f"sweep: the node at port {node.port} has named no groups")
    amounts: Amounts = {
        "entries": sum(int(group["applied"]) for group in groups),
        "elections": sum(int(group["term"]) for group in groups),
        "loans": metrics(node)[LOANS],
    }
    if "--spill-max" in node.command:
        amounts["disk-reads"] = int(figures["spill_reads"])
    return amounts


def longest_stretch(nodes: list[Node]) -> tuple[float, str]:
    """In milliseconds, with its command."""
    stats = max((info(node.port, "stats") for node in nodes), key=lambda own: int(own["worker_stretch_max_usec"]))
    return int(stats["worker_stretch_max_usec"]) / 1000, stats["worker_stretch_command"] or "the background"


def reset_peaks(nodes: list[Node]) -> None:
    for node in nodes:
        ask(node.port, "CONFIG RESETSTAT")
        node.reset_peak()


def settle(node: Node, idle_seconds: float, share_max: float = IDLE_SHARE_MAX) -> None:
    """Waits for the end of a defragmentation or a snapshot, whose processor time would count for the next load."""

    def is_idle() -> bool:
        before = node.cpu_seconds()
        time.sleep(idle_seconds)
        return node.cpu_seconds() - before < idle_seconds * share_max and not wants_a_core(node)

    wait_for(is_idle, IDLE_WAIT_SECONDS_MAX)


def wants_a_core(node: Node) -> bool:
    """On a busy machine, a node can have work left and still get little processor time."""
    for stat in Path(f"/proc/{node.process.pid}/task").glob("*/stat"):
        # The thread may have ended.
        with suppress(FileNotFoundError, ProcessLookupError):
            if stat.read_text().rpartition(") ")[2].startswith("R"):
                return True
    return False


def deaths(nodes: list[Node]) -> list[str]:
    ended = [node for node in nodes if node.process.poll() is not None]
    return [f"the node at port {node.port} has ended with status {node.process.returncode}" for node in ended]


def explain(error: OSError, nodes: list[Node]) -> list[str]:
    """The faults behind a lost connection."""
    wait_for(lambda: bool(deaths(nodes)), EXIT_SECONDS_MAX)
    return deaths(nodes) or [str(error)]


class Health:
    """Finds the faults of servers. An exceeded bound is reported at the next look, even if a setup caused it."""

    def __init__(self) -> None:
        self.reported: dict[int, float] = {}

    def faults(self, nodes: list[Node]) -> list[str]:
        if ended := deaths(nodes):
            return ended
        faults = []
        for node in nodes:
            count = metrics(node)[BOUNDS_EXCEEDED]
            if count > self.reported.get(node.process.pid, 0):
                logged = re.findall(r"more memory than its bound allows (.*)", node.log.read_text())[-1:]
                faults.append(" ".join([f"{BOUNDS_EXCEEDED} is {count:.0f} at port {node.port}", *logged]))
            self.reported[node.process.pid] = count
        return faults
