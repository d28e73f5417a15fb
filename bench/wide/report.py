"""Prints the wide sweep's figures. A sweep takes minutes, so each row is printed as soon as it is known."""

import math
import statistics
from collections.abc import Iterable, Mapping

from wide.target import Result

WORST_COUNT = 10
NAME_WIDTH = 34
COLUMN_WIDTH = 12


def print_row(name: str, cells: Iterable[float | str], notes: Iterable[str] = ()) -> None:
    texts = (cell if isinstance(cell, str) else "-" if math.isnan(cell) else f"{cell:.2f}" for cell in cells)
    figures = "".join(text.rjust(COLUMN_WIDTH) for text in texts)
    print(f"{name:{NAME_WIDTH}}{figures}  {'; '.join(notes)}".rstrip(), flush=True)


def errors(results: Mapping[str, Result]) -> list[str]:
    return [f"{name}: {result.error[:70]}" for name, result in results.items() if result.error]


def print_summary(title: str, ratios: Mapping[str, float]) -> None:
    """The geometric mean and the worst ratios. A load without a ratio is left out."""
    if not (known := {name: ratio for name, ratio in ratios.items() if ratio > 0}):
        return
    mean = statistics.geometric_mean(known.values())
    above = sum(ratio > 2 for ratio in known.values())
    print(f"\n{title}: geometric mean {mean:.2f} over {len(known)} of {len(ratios)}, with {above} above 2. The worst:")
    for name in sorted(known, key=known.__getitem__, reverse=True)[:WORST_COUNT]:
        print_row(f"  {name}", [known[name]])
