"""Reads .ci/known, which lists the costs that may stay above their bounds. The file's head describes its format."""

import math
import sys
from pathlib import Path

from sweep.cases import FAMILIES
from sweep.multiplied import OVER_KEYS, PUSHES
from sweep.reads import READS
from sweep.rule import ADDED, CONTROL, MB, MEASURES, SPARE_BYTES

PATH = Path(__file__).resolve().parents[2] / ".ci" / "known"
ENTRIES_MAX = 10
# Ends a measure whose figure holds only for the runs that wait for each reply.
ONE_BY_ONE = "/one-by-one"
# The load that the sweep of reads adds to each family of reads.py.
STANDBY_COPY = "a standby's copy"

# The figures by sweep, family and load, and then by measure.
Known = dict[tuple[str, str, str], dict[str, float]]


def read_known() -> Known:
    """Ends the program if the file is wrong."""
    try:
        return parse(PATH.read_text())
    except ValueError as error:
        sys.exit(f"sweep: .ci/known: {error}")


def parse(text: str) -> Known:
    entries = [line.strip() for line in text.splitlines() if line.strip() and not line.lstrip().startswith("#")]
    if len(entries) > ENTRIES_MAX:
        raise ValueError(f"{len(entries)} costs are listed, and at most {ENTRIES_MAX} may be")
    known: Known = {}
    for entry in entries:
        try:
            sweep, measure, number, family, load = entry.split(maxsplit=4)
            figure = float(number)
        except ValueError:
            raise ValueError(f"`{entry}` is not SWEEP MEASURE FIGURE FAMILY LOAD") from None
        if load not in loads_of(sweep, family):
            raise ValueError(f"`{entry}` names no load")
        if (bound := bound_of(sweep, family, measure.removesuffix(ONE_BY_ONE))) is None:
            raise ValueError(f"`{entry}` names no measure that can be listed")
        if not bound < figure < math.inf:
            raise ValueError(f"`{entry}` needs a figure above the bound of {bound}")
        figures = known.setdefault((sweep, family, load), {})
        if measure in figures:
            raise ValueError(f"`{entry}` repeats an entry")
        figures[measure] = figure
    return known


def bound_of(sweep: str, family: str, measure: str) -> float | None:
    """None if the measure cannot be listed."""
    if (sweep, measure) == ("reads", ADDED):
        return SPARE_BYTES // MB
    is_listable = measure in MEASURES and measure != "elections" and (family, measure) != (CONTROL, "time")
    return MEASURES[measure].bound if is_listable else None


def loads_of(sweep: str, family: str) -> list[str]:
    if sweep == "writes" and family in FAMILIES:
        return [template for _, template in FAMILIES[family].loads()]
    if sweep == "reads" and family in READS:
        return [*READS[family].lines(), STANDBY_COPY]
    if sweep == "multiples":
        return {"keys": list(OVER_KEYS), "pushes": list(PUSHES)}.get(family, [])
    return []
