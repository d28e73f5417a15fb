"""What a load is given for one run, and what it returns."""

import math
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import redis
from comparison.tools import RunError

# Only ends a run that would otherwise hang.
PATIENCE_SECONDS = 60


class Address(NamedTuple):
    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"

    def connect(self) -> Any:
        """A redis-py client that never repeats a command, so that every failure is seen."""
        return redis.Redis.from_url(f"redis://{self}", socket_timeout=PATIENCE_SECONDS, retry=None)


class Outcome(NamedTuple):
    requests: int
    seconds: float
    p99_ms: float
    p50_ms: float | None = None


@dataclass
class Run:
    address: Address
    seconds: float
    # Begins or is part of every key's name, and differs between runs.
    prefix: str
    read_counters: Callable[[], Counter[str]]
    # How much the servers' counters rose during the timed part.
    counted: Counter[str] = field(default_factory=Counter)

    @contextmanager
    def timed(self) -> Iterator[None]:
        """A load prepares before this block and checks after it, so that neither counts as the requests' cost."""
        before = self.read_counters()
        yield
        self.counted = self.read_counters()
        self.counted.subtract(before)


# Raises RunError if a request failed or a result is wrong.
Load = Callable[[Run], Outcome]


def expect(found: object, wanted: object, what: str) -> None:
    if found != wanted:
        raise RunError(f"{what}: expected {wanted!r:.100}, found {found!r:.100}")


def p99(values: list[float]) -> float:
    return sorted(values)[math.ceil(0.99 * len(values)) - 1]


def wait_until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise RunError(f"gave up waiting until {what}")
        time.sleep(0.01)
