"""Runs a family's loads as often as rule.py asks, prints each run, and collects a sweep's findings."""

import sys
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import NoReturn

from sweep.known import ONE_BY_ONE, Known
from sweep.rule import CONTROL, RUNS_MAX, Amounts, Costs, judge_control, judge_costs

# The amounts that the table shows, with the heads of their columns.
COLUMNS = {
    "time": "CPU ms",
    "stretch": "Stretch ms",
    "entries": "Entries",
    "loans": "Loans",
    "disk-reads": "Disk reads",
}


@dataclass
class Run:
    """One run of a load."""

    load: str
    # How the load was sent or where it was watched, such as through a proxy. Each way is judged by itself.
    way: str
    is_large: bool
    amounts: Amounts = field(default_factory=dict)
    faults: list[str] = field(default_factory=list)
    # What the table shows and the rule does not need.
    notes: list[str] = field(default_factory=list)


class Verdict:
    def __init__(self, sweep: str, known: Known) -> None:
        self.sweep, self.known = sweep, known
        self.findings: list[str] = []
        # The controls' and the listed costs' figures, and the repeated loads. They fail nothing.
        self.remarks: list[str] = []
        self.measured: set[str] = set()

    def begin(self) -> None:
        print(f"| Family | Load | Way | Job | {' | '.join(COLUMNS.values())} | Notes | Faults |")
        print(f"|---|---|---|---|{'--:|' * len(COLUMNS)}---|---|")

    def judge(self, family: str, loads: list[str], run_loads: Callable[[list[str]], Iterable[Run]]) -> None:
        """`run_loads` runs the small and the large job of each given load, on new nodes."""
        costs: dict[tuple[str, str], Costs] = defaultdict(Costs)
        for repetition in range(RUNS_MAX):
            # A control runs as often as a load that keeps failing, so that it passes through the whole rule.
            if repetition > 0 and family != CONTROL:
                excesses = [(*key, excess) for key, own in costs.items() for excess in self.excess(family, *key, own)]
                self.remarks += [f"{family} `{load}`, {way}: repeated after {excess}" for load, way, excess in excesses]
                loads = [load for load in loads if any(load == costly for costly, _, _ in excesses)]
            if not loads:
                break
            for run in run_loads(loads):
                self.record(family, run, costs[run.load, run.way])
        for (load, way), own in costs.items():
            label, figures = f"{family} `{load}`, {way}", own.figures()
            self.findings += [f"{label}: {finding}" for finding in self.excess(family, load, way, own)]
            if family == CONTROL and "time" in figures:
                self.remarks.append(f"{label}: {figures['time']:.0f} times the processor time")
            for name, listed in self.listed(family, load, way).items():
                if name in figures:
                    self.remarks.append(f"{label}: {name} is {figures[name]:.0f}, and listed with {listed:g}")

    def record(self, family: str, run: Run, costs: Costs) -> None:
        (costs.large if run.is_large else costs.small).append(run.amounts)
        self.measured |= run.amounts.keys()
        job = "large" if run.is_large else "small"
        self.findings += [f"{family} `{run.load}`, {run.way}, {job} job: {fault}" for fault in run.faults]
        amounts = [f"{round(run.amounts[name], 1):.10g}" if name in run.amounts else "" for name in COLUMNS]
        cells = [family, f"`{run.load}`", run.way, job, *amounts, ", ".join(run.notes), ", ".join(run.faults)]
        print(f"| {' | '.join(cells)} |", flush=True)

    def listed(self, family: str, load: str, way: str) -> dict[str, float]:
        """The load's figures in .ci/known that hold for this way of sending it."""
        figures = self.known.get((self.sweep, family, load), {})
        suffix = ONE_BY_ONE if way == "one by one" else ""
        return {name.removesuffix(suffix): figure for name, figure in figures.items()}

    def excess(self, family: str, load: str, way: str, costs: Costs) -> list[str]:
        known = self.listed(family, load, way)
        # A control's other ways, such as the one to a standby, are not timed.
        is_control = family == CONTROL and "time" in costs.figures()
        return judge_control(costs, known) if is_control else judge_costs(costs, known)

    def end(self) -> NoReturn:
        if not self.measured and not self.findings:
            sys.exit("sweep: no load was chosen")
        print(f"\nRemarks: {len(self.remarks)}", *self.remarks, sep="\n")
        print(f"\nFindings: {len(self.findings)}", *self.findings, sep="\n")
        sys.exit(bool(self.findings))
