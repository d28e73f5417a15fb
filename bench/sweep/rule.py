"""The rule by which both sweeps judge a load. Each `judge_` function returns its findings. Nothing here runs a node.

A *fault* counts at once: a node dies, passes its memory limit or a bound that it has computed, or answers with an
error. A refusal at a documented limit is no fault. Any other error means that the load has not done its job.

A *cost* varies from run to run. A load with a cost above its bound therefore runs twice more, and the least is
judged. Costs are processor time and counted work, never wall time, so a busy machine does not raise them much.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

MB = 1 << 20
RUNS_MAX = 3
# Measured: ten times a linear job takes up to 33 times as long, through cache misses. Quadratic work takes about 100.
GROWTH_MAX = 50
# The processor time for which a command may keep a worker.
STRETCH_MS_MAX = 50
# A cost that .ci/known lists may reach this multiple of its figure.
KNOWN_TIMES_MAX = 1.25
# A read may add this many copies of its reply to a node's charge, and the spare bytes.
REPLY_COPIES_MAX = 3
SPARE_BYTES = 32 * MB
# The name of that memory in .ci/known. It is judged in the first run, unlike the costs in MEASURES.
ADDED = "added"
# In multiples of Valkey's memory, for a script's tables, watches and subscriptions.
HELD_TIMES_MAX = 2
# The family whose load is quadratic on purpose. A sweep fails if the rule lets that load pass.
CONTROL = "control"
# How the refusals begin, each with the page that documents its limit.
REFUSALS = {
    "OOM ": "docs/operate/memory.md",
    "ERR what the patterns of SORT_RO look up exceeds": "docs/reference/compatibility.md",
    "ERR 'exec' was applied to only some of its keys; the others were refused: OOM ": "docs/use/plain-mode.md",
}

# What one run of a load has cost, by the names of MEASURES. A measure that does not apply to the load is absent.
Amounts = dict[str, float]


@dataclass(frozen=True)
class Measure:
    bound: float
    unit: str
    # With a floor, the bound is on the growth from the small job to the large one. The small job counts as at least the
    # floor, since smaller amounts are mostly the idle node's. Without a floor, the bound is on the amount itself.
    floor: float | None = None


MEASURES = {
    # In milliseconds of processor time.
    "time": Measure(GROWTH_MAX, "times the processor time", floor=2),
    "entries": Measure(GROWTH_MAX, "times the log entries", floor=10),
    "loans": Measure(GROWTH_MAX, "times the loans", floor=10),
    "disk-reads": Measure(GROWTH_MAX, "times the disk reads", floor=1000),
    "stretch": Measure(STRETCH_MS_MAX, "ms in one stretch"),
    "bounded-time": Measure(STRETCH_MS_MAX, "ms for commands that claim to be bounded by their requests"),
    "elections": Measure(0, "elections"),
}


@dataclass
class Costs:
    """The amounts of each run of a load, for the small job and for the job of ten times its size."""

    small: list[Amounts] = field(default_factory=list)
    large: list[Amounts] = field(default_factory=list)

    def figures(self) -> dict[str, float]:
        """What is compared with each measure's bound."""
        figures = {}
        for name, measure in MEASURES.items():
            small = [amounts[name] for amounts in self.small if name in amounts] or [0]
            if not (large := [amounts[name] for amounts in self.large if name in amounts]):
                continue
            if measure.floor is None:
                figures[name] = max(min(small), min(large))
            elif name == "time":
                # Noise only adds time, and a disturbed small job must not excuse the large one.
                figures[name] = min(large) / max(min(small), measure.floor)
            else:
                # A count can be low by chance too, as when fewer keys happen to be cold.
                figures[name] = min(own / max(tenth, measure.floor) for tenth, own in zip(small, large, strict=False))
        return figures


def judge_costs(costs: Costs, known: Mapping[str, float]) -> list[str]:
    """`known` has the load's figures in .ci/known, by measure."""
    findings = []
    for name, figure in costs.figures().items():
        bound = known[name] * KNOWN_TIMES_MAX if name in known else MEASURES[name].bound
        if figure > bound:
            findings.append(f"{figure:.0f} {MEASURES[name].unit}, above {bound:g}")
    return findings


def judge_control(costs: Costs, known: Mapping[str, float]) -> list[str]:
    """A control's processor time must grow beyond the bound. Its other costs are judged like those of any load."""
    growth = costs.figures().get("time", 0)
    findings = judge_costs(costs, {**known, "time": float("inf")})
    if growth <= GROWTH_MAX:
        findings.append(f"the rule has missed this quadratic load, at {growth:.0f} {MEASURES['time'].unit}")
    return findings


def added_bytes_max(reply_bytes: int, known: Mapping[str, float]) -> int:
    """The memory that a read may add."""
    return max(REPLY_COPIES_MAX * reply_bytes + SPARE_BYTES, int(known.get(ADDED, 0) * KNOWN_TIMES_MAX * MB))


def judge_charge(charge_bytes: int, limit_bytes: int) -> list[str]:
    return [f"above {limit_bytes // MB} MB"] * (charge_bytes > limit_bytes)


def judge_errors(errors: Iterable[str]) -> list[str]:
    """EXECABORT only follows the error of a queued command, which is judged itself."""
    return [error for error in errors if not error.startswith((*REFUSALS, "EXECABORT"))][:1]
