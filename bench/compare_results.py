"""The figures of all rounds of compare.py, and their Markdown tables."""

import statistics
from dataclasses import dataclass
from typing import NamedTuple

from compare_tools import Figures


class Spread(NamedTuple):
    median: float
    lowest: float
    highest: float

    def __str__(self) -> str:
        return f"{self.median:.2f} ({self.lowest:.2f} to {self.highest:.2f})"


def spread(values: list[float]) -> Spread:
    return Spread(statistics.median(values), min(values), max(values))


@dataclass
class Results:
    """--json writes these fields."""

    # The versions and settings, as lines of text.
    setup: list[str]
    baseline: str
    # By the load's title and then the system's: the figures of each round.
    runs: dict[str, dict[str, list[Figures]]]

    def figure(self, load: str, system: str, name: str) -> Spread:
        return spread([run[name] for run in self.runs[load][system]])

    def ratio(self, load: str, system: str, name: str) -> Spread:
        """Divides each round by the baseline's same round, which cancels slow changes in the machine's speed."""
        rounds = zip(self.runs[load][system], self.runs[load][self.baseline], strict=True)
        return spread([run[name] / base[name] for run, base in rounds])


def markdown(labels: list[str], figures: list[str], rows: list[list[str]]) -> str:
    rule = "|" + "---|" * len(labels) + "--:|" * len(figures)
    head, *body = (f"| {' | '.join(row)} |" for row in [labels + figures, *rows])
    return "\n".join([head, rule, *body])


def throughput_table(results: Results) -> str:
    rows = []
    for load, systems in results.runs.items():
        for system in systems:
            rate, cpu = (results.figure(load, system, name).median for name in ("rps", "cpu_us"))
            ratio = "1" if system == results.baseline else str(results.ratio(load, system, "rps"))
            rows.append([load, system, f"{rate:,.0f}", ratio, f"{cpu:.2f}"])
    return markdown(["Load", "System"], ["Requests/s", "Ratio (lowest to highest)", "CPU µs per request"], rows)


def latency_table(results: Results) -> str:
    rows = []
    for load, systems in results.runs.items():
        for system, runs in systems.items():
            rate, cpu, late = (results.figure(load, system, name).median for name in ("rps", "cpu_us", "late_p99"))
            for command in (command for command in ("set", "get") if f"{command}_p99" in runs[0]):
                p50, p99, p999 = (results.figure(load, system, f"{command}_{rank}") for rank in ("p50", "p99", "p999"))
                latencies = [f"{p50.median:.2f}", str(p99), f"{p999.median:.2f}", f"{late:.2f}"]
                rows.append([load, system, command.upper(), *latencies, f"{rate:,.0f}", f"{cpu:.2f}"])
    figures = ["p50 ms", "p99 ms (lowest to highest)", "p99.9 ms", "Sent late, p99 ms", "Requests/s", "CPU µs"]
    return markdown(["Load", "System", "Command"], figures, rows)
