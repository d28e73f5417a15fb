"""The Markdown table of results."""

from comparison.results import Results
from harness.rounds import markdown

COLUMNS = ["Requests/s", "Ratio (lowest to highest)", "p99 ms", "Entries per request", "CPU µs per request"]


def table(results: Results) -> str:
    """A system without rounds has failed the load. A dash stands for a figure that a system does not have."""
    rows = []
    for load, systems in results.runs.items():
        for system, rounds in systems.items():
            if not rounds:
                rows.append([load, system, "failed", *"-" * (len(COLUMNS) - 1)])
                continue
            rate, p99, entries, cpu = (
                format(results.figure(load, system, name).median, form) if name in rounds[0] else "-"
                for name, form in (("rps", ",.0f"), ("p99_ms", ".1f"), ("entries", ".3f"), ("cpu_us", ",.0f"))
            )
            ratio = "-"
            if systems.get(results.baseline):
                ratio = "1" if system == results.baseline else str(results.ratio(load, system, "rps"))
            rows.append([load, system, rate, ratio, p99, entries, cpu])
    return markdown(["Load", "System"], COLUMNS, rows)
