"""Draws the throughput ratios of compare.py as SVG. As a program, it draws a saved run."""

# mypy: allow-untyped-calls

import json
import math
import sys

from plot import line, text, write

from comparison.results import Results

# Kvorum's systems get the first set of colours and the others the second.
KVORUM_COLOURS = ["#c2410c", "#f59e0b", "#9f1239", "#fb7185"]
OTHER_COLOURS = ["#64748b", "#2563eb", "#a8b5c6", "#0d9488"]
INK = "#0f172a"
WIDTH = 880
# The left and right end of the bars' scale, the top of the first load, and the height of a bar's row.
LEFT, RIGHT, TOP, ROW = 310, 650, 84, 19


def draw(results: Results, path: str) -> None:
    """The picture has its own white background, so it reads the same on a light and a dark page."""
    ratios = [results.ratio(load, system, "rps") for load, systems in results.runs.items() for system in systems]
    highest = max(ratio.highest for ratio in ratios)
    step = max(0.5, math.ceil(highest / 4) / 2)
    steps = math.ceil(highest / step)
    bottom = TOP + ROW * (len(ratios) + len(results.runs) - 1)

    def x_of(ratio: float) -> float:
        return LEFT + (RIGHT - LEFT) * ratio / (step * steps)

    parts = [text(16, 26, f"Throughput as a ratio to “{results.baseline}”", 16, "start", INK, "bold")]
    parts.append(text(16, 46, "Bars are medians. Lines span the lowest to the highest round.", 12, "start"))
    for ratio in (count * step for count in range(steps + 1)):
        parts += [line(x_of(ratio), TOP - 4, x_of(ratio), bottom + 4), text(x_of(ratio), TOP - 10, f"{ratio:g}")]
    parts.append(line(x_of(1), TOP - 4, x_of(1), bottom + 4, INK, 1, "4 3"))
    columns = (RIGHT + 54, RIGHT + 146, RIGHT + 214)
    for x, heading in zip(columns, ("Ratio", "Requests/s", "CPU µs"), strict=True):
        parts.append(text(x, TOP - 10, heading, 12, "end", INK, "bold"))
    y = TOP + ROW / 2
    for load, systems in results.runs.items():
        parts.append(text(16, y + 4, load, 13, "start", INK, "bold"))
        for system, colour in colours(list(systems)).items():
            median, low, high = results.ratio(load, system, "rps")
            rate, cpu = (results.figure(load, system, name).median for name in ("rps", "cpu_us"))
            parts.append(text(LEFT - 8, y + 4, system, 12, "end"))
            parts.append(line(LEFT, y, x_of(median), y, colour, ROW - 5))
            parts.append(line(x_of(low), y, x_of(high), y, INK, 1.5))
            for x, figure in zip(columns, (f"{median:.2f}", f"{rate:,.0f}", f"{cpu:.2f}"), strict=True):
                parts.append(text(x, y + 4, figure, 12, "end"))
            y += ROW
        y += ROW
    write(path, WIDTH, bottom + 20, parts)


def colours(systems: list[str]) -> dict[str, str]:
    others = [system for system in systems if "Valkey" in system or "Redis" in system]
    ours = [system for system in systems if system not in others]
    chosen = {system: OTHER_COLOURS[index % len(OTHER_COLOURS)] for index, system in enumerate(others)}
    chosen |= {system: KVORUM_COLOURS[index % len(KVORUM_COLOURS)] for index, system in enumerate(ours)}
    return {system: chosen[system] for system in systems}


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit("usage: PYTHONPATH=bench python3 -m comparison.plot IN.json OUT.svg")
    with open(sys.argv[1]) as saved:
        draw(Results(**json.load(saved)), sys.argv[2])
