"""The file .ci/results, and the order in which the rotation takes its pieces."""

import re
import time
from collections.abc import Callable
from dataclasses import astuple, dataclass
from pathlib import Path

HEADER = """\
# The last run of each piece, which `.ci/long` and `.ci/gate` write. Commit it, so that the rotation goes on from here.
# A + after the commit means that the work tree differed from it. `.ci/long --seed SEED PIECE` repeats a run.
# A line that begins with `repeated` names a test that has run a second time. Delete it once the cause is mended.
"""
COLUMNS = "{:<46} {:<7} {:<17} {:<10} {:>11} {:>8}"
TITLES = COLUMNS.format("# piece", "result", "ended (UTC)", "commit", "seed", "minutes")
REPEATED = "repeated "
LINE = re.compile(r"(\S+) +(passed|failed) +([\dT:-]+) +(\S+) +(-|\d+) +(\d+(?:\.\d+)?)")


@dataclass(frozen=True)
class Run:
    piece: str
    result: str
    # In a form that sorts by time.
    ended: str
    commit: str
    # A hyphen stands for the fixed seeds of the gate.
    seed: str
    minutes: float

    def __str__(self) -> str:
        return COLUMNS.format(*astuple(self)[:-1], f"{self.minutes:.1f}")


def parse(text: str) -> dict[str, Run]:
    runs = {}
    for number, line in enumerate(text.splitlines(), 1):
        if line.strip() and not line.startswith(("#", REPEATED)):
            if not (fields := LINE.fullmatch(line.strip())):
                raise ValueError(f"line {number} of .ci/results is not a result: {line}")
            piece, result, ended, commit, seed, minutes = fields.groups()
            runs[piece] = Run(piece, result, ended, commit, seed, float(minutes))
    return runs


def repeats_in(text: str) -> list[str]:
    """The lines that record repeated tests."""
    return [line for line in text.splitlines() if line.startswith(REPEATED)]


def render(runs: dict[str, Run], repeats: list[str]) -> str:
    return HEADER + "".join(f"{line}\n" for line in [TITLES, *(runs[piece] for piece in sorted(runs)), *repeats])


def record_repeat(results: Path, test: str) -> bool:
    """Returns whether the test has been repeated before. § That is a finding, because a hang can come and go."""
    text = results.read_text()
    results.write_text(f"{text}{REPEATED}{test} {time.strftime('%Y-%m-%dT%H:%M', time.gmtime())}\n")
    return any(line.split()[1] == test for line in repeats_in(text))


def order(pieces: list[str], runs: dict[str, Run], has_subject_changed: Callable[[Run], bool]) -> list[str]:
    """First the pieces whose subject has changed since their last run, and then those that have waited longest."""

    def urgency(piece: str) -> tuple[bool, str]:
        run = runs.get(piece)
        return (True, "") if run is None else (not has_subject_changed(run), run.ended)

    return sorted(pieces, key=urgency)


def fits(last: Run | None, minutes_left: float) -> bool:
    """Whether a piece may start. A piece that has not passed last time has no known length."""
    return minutes_left > 0 and (last is None or last.result != "passed" or last.minutes <= minutes_left)
