"""Reads the tables of loads. loads.txt describes their notation, and job.py interprets the requests in it."""

from collections import defaultdict
from dataclasses import dataclass
from functools import cache
from pathlib import Path

FOLDER = Path(__file__).parent
UNLIMITED = 10**9


@dataclass(frozen=True)
class Load:
    requests: str
    name: str = ""
    fixtures: tuple[str, ...] = ()
    connections: int = 16
    depth: int = 10
    requests_max: int = UNLIMITED
    changes_fixtures: bool = False
    reconnects: bool = False
    is_http: bool = False
    side_connections: int = 0
    side_requests: str = ""


@dataclass(frozen=True)
class Shape:
    """A way to fill a server, for the mode `memory`."""

    name: str
    request_count: int
    elements_per_request: int
    requests: str


@cache
def rows(table: str, section: str) -> list[list[str]]:
    found, current = [], ""
    for line in (FOLDER / f"{table}.txt").read_text().splitlines():
        if line.startswith("["):
            current = line.strip("[]")
        elif current == section and line and not line.startswith("#"):
            found.append(line.split(" | "))
    return found


def shared_rows(section: str) -> list[list[str]]:
    """Every table can use the scripts and fixtures of the others."""
    return [row for path in sorted(FOLDER.glob("*.txt")) for row in rows(path.stem, section)]


@cache
def scripts() -> dict[str, str]:
    return {name: source.replace("\\n", "\n") for name, source in shared_rows("scripts")}


@cache
def fixtures() -> dict[str, list[Load]]:
    """The steps of each fixture. One connection sends them, so that every server gets them in the same order."""
    steps = defaultdict(list)
    for name, count, requests in shared_rows("fixtures"):
        steps[name].append(Load(requests, connections=1, depth=min(int(count) // 20 + 1, 200), requests_max=int(count)))
    return dict(steps)


def parse_load(name: str, fixture: str, options: str, requests: str, side_requests: str = "") -> Load:
    given = {key: int(value or 1) for key, _, value in (option.partition("=") for option in options.split())}
    load = Load(
        requests,
        name,
        fixtures=() if fixture == "-" else tuple(fixture.split("+")),
        connections=given.pop("c", Load.connections),
        depth=given.pop("p", Load.depth),
        requests_max=given.pop("n", UNLIMITED),
        changes_fixtures=bool(given.pop("w", 0)),
        reconnects=bool(given.pop("reconnect", 0)),
        side_connections=given.pop("sides", 0),
        side_requests=side_requests,
    )
    if given:
        raise ValueError(f"the load {name} has unknown options: {', '.join(given)}")
    return load


def loads(table: str) -> list[Load]:
    return [parse_load(*row) for row in rows(table, "loads")]


def pairs() -> list[tuple[Load, Load]]:
    """Each load of types.txt, with its nearest load of core commands."""
    core = {load.name: load for load in loads("loads") + loads("types")}
    return [(parse_load(name, *rest), core[nearest]) for name, nearest, *rest in rows("types", "pairs")]


def shapes() -> list[Shape]:
    return [Shape(name, int(count), int(each), requests) for name, count, each, requests in rows("loads", "memory")]
