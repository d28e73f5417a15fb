"""The figures of all rounds of compare.py, and their Markdown tables."""

from dataclasses import dataclass

from harness.rounds import Spread, markdown, ratio, spread

from comparison.tools import Figures

# The processor time per request of each node, in a system of three with one leader.
NODE_FIGURES = ("leader_cpu_us", "busier_follower_cpu_us", "other_follower_cpu_us")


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
        """To the baseline."""
        return ratio(*([run[name] for run in self.runs[load][each]] for each in (system, self.baseline)))


def throughput_table(results: Results) -> str:
    rows = []
    for load, systems in results.runs.items():
        for system in systems:
            rate, cpu = (results.figure(load, system, name).median for name in ("rps", "cpu_us"))
            relative = "1" if system == results.baseline else str(results.ratio(load, system, "rps"))
            known = (name for name in NODE_FIGURES if all(name in run for run in systems[system]))
            by_node = ", ".join(f"{results.figure(load, system, name).median:.1f}" for name in known)
            rows.append([load, system, f"{rate:,.0f}", relative, f"{cpu:.2f}", by_node])
    figures = ["Requests/s", "Ratio (lowest to highest)", "CPU µs per request", "Leader's, followers'"]
    return markdown(["Load", "System"], figures, rows)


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
