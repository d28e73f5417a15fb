"""The rule by which both sweeps judge a load. Each function returns its findings.

A load fails if a node is killed, if a node's charge passes its limit, if a worker is held for over 50 ms, or if ten
times the job takes over 30 times as long. What a client asks to hold may take twice what Valkey takes. A refusal at a
documented limit passes. Any other error means that the load has not done its job, so it fails too.
"""

from collections.abc import Iterable

from harness.nodes import MB, Node, wait_for

# The processor time for which a command may keep a worker.
STRETCH_SECONDS_MAX = 0.05
# Ten times the job may take this many times the processor time: cache misses and tree depth grow too.
GROWTH_MAX = 30
# Shorter times are mostly the idle node's.
SECONDS_MIN = 0.02
# In multiples of Valkey's memory, for a script's tables, watches and subscriptions.
HELD_TIMES_MAX = 2
# How the refusals begin, each with the page that documents its limit.
REFUSALS = {
    "OOM ": "docs/operate/memory.md",
    "ERR what the patterns of SORT_RO look up exceeds": "docs/reference/compatibility.md",
}
# A process closes its sockets before its parent learns of its end.
EXIT_SECONDS_MAX = 5


def judge_deaths(nodes: list[Node], has_lost_connection: bool = False) -> list[str]:
    if has_lost_connection:
        wait_for(lambda: any(node.process.poll() is not None for node in nodes), EXIT_SECONDS_MAX)
    ended = [node for node in nodes if node.process.poll() is not None]
    return [f"the node at port {node.port} has ended with status {node.process.returncode}" for node in ended]


def judge_charge(charge_bytes: int, limit_bytes: int) -> list[str]:
    return [f"above {limit_bytes // MB} MB"] * (charge_bytes > limit_bytes)


def judge_stretch(seconds: float, command: str) -> list[str]:
    return [f"a stretch of {seconds * 1000:.0f} ms in {command or 'the background'}"] * (seconds > STRETCH_SECONDS_MAX)


def judge_growth(seconds: float, seconds_for_a_tenth: float) -> list[str]:
    growth = seconds / max(seconds_for_a_tenth, SECONDS_MIN)
    return [f"{growth:.0f} times the time"] * (growth > GROWTH_MAX)


def judge_errors(errors: Iterable[str]) -> list[str]:
    """EXECABORT only follows the error of a queued command, which is judged itself."""
    return [error for error in errors if not error.startswith((*REFUSALS, "EXECABORT"))][:1]
