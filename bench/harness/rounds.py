"""Interleaved rounds, their medians and ratios, and Markdown tables."""

import statistics
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple, TypeVar

T = TypeVar("T")


class Spread(NamedTuple):
    median: float
    lowest: float
    highest: float

    def __str__(self) -> str:
        return f"{self.median:.2f} ({self.lowest:.2f} to {self.highest:.2f})"


def spread(values: Sequence[float]) -> Spread:
    return Spread(statistics.median(values), min(values), max(values))


def ratio(numerators: Iterable[float], denominators: Iterable[float]) -> Spread:
    """Divides within each round, which cancels slow changes in the machine's speed."""
    return spread([above / below for above, below in zip(numerators, denominators, strict=True)])


def interleave(slices: Mapping[str, Callable[[], T]], rounds: int) -> dict[str, list[T]]:
    """Each round runs every slice once, and starts with the next one."""
    names = list(slices)
    results: dict[str, list[T]] = {name: [] for name in names}
    for number in range(rounds):
        first = number % len(names)
        for name in names[first:] + names[:first]:
            results[name].append(slices[name]())
    return results


def markdown(labels: list[str], figures: list[str], rows: list[list[str]]) -> str:
    rule = "|" + "---|" * len(labels) + "--:|" * len(figures)
    head, *body = (f"| {' | '.join(row)} |" for row in [labels + figures, *rows])
    return "\n".join([head, rule, *body])


def print_table(heads: list[str], rows: list[list[str]]) -> None:
    print(markdown(heads[:1], heads[1:], rows), end="\n\n", flush=True)
