"""The Markdown table of results."""

from comparison.results import Results
from harness.rounds import markdown

COLUMNS = [
    "Requests/s",
    "Ratio (lowest to highest)",
    "p50 ms",
    "Ratio of p50",
    "p99 ms",
    "Entries per request",
    "CPU µs per request",
]
FORMS = {"rps": ",.0f", "p50_ms": ".2f", "p99_ms": ".1f", "entries": ".3f", "cpu_us": ",.0f"}


def ratio_cell(results: Results, load: str, system: str, name: str) -> str:
    rounds = results.runs[load].get(results.baseline)
    if not rounds or name not in rounds[0]:
        return "-"
    return "1" if system == results.baseline else str(results.ratio(load, system, name))


def table(results: Results) -> str:
    """A system without rounds has failed the load. A dash stands for a figure that a system does not have."""
    rows = []
    for load, systems in results.runs.items():
        for system, rounds in systems.items():
            if not rounds:
                rows.append([load, system, "failed", *"-" * (len(COLUMNS) - 1)])
                continue
            rate, p50, p99, entries, cpu = (
                format(results.figure(load, system, name).median, form) if name in rounds[0] else "-"
                for name, form in FORMS.items()
            )
            rate_ratio, p50_ratio = (ratio_cell(results, load, system, name) for name in ("rps", "p50_ms"))
            rows.append([load, system, rate, rate_ratio, p50, p50_ratio, p99, entries, cpu])
    return markdown(["Load", "System"], COLUMNS, rows)
