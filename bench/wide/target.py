"""Runs loads on servers, and measures the processor time that the servers spend on them."""

import math
import ssl
import statistics
import subprocess
import time
import zlib
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from harness.client import LOOPBACK, connect, encode
from harness.nodes import Node
from harness.rounds import interleave, ratio

from wide import job, table
from wide.table import Load

FILL_SECONDS_MAX = 120
# A server that follows the first one gets so many times as long for the same number of requests.
PATIENCE = 3
# A process is idle if it uses less than IDLE_SHARE of a core for IDLE_SECONDS.
IDLE_SHARE = 0.07
IDLE_SECONDS = 0.015
IDLE_WAIT_SECONDS_MAX = 2
# A server may still be working when its last reply arrives.
AFTERMATH_SECONDS = 0.005


@dataclass(frozen=True)
class Run:
    """One load on one server. All figures but the count and the rate are per request."""

    request_count: int
    rate: float
    reply_bytes: float
    side_replies: float
    # The processor time of each of the target's nodes.
    costs_us: list[float]
    error: str


@dataclass
class Contents:
    """The fixtures that a server holds, or None if that is unknown. Targets with the same data share this."""

    fixtures: tuple[str, ...] | None = None


@dataclass
class Target:
    """A port that takes loads, and the nodes whose processor time counts."""

    generator: Path
    port: int
    nodes: list[Node]
    # With TLS, the certificate of the authority.
    authority: Path | None = None
    password: str = ""
    contents: Contents = field(default_factory=Contents)

    def call(self, *words: str) -> bytes:
        """For commands whose reply is a string or a number. An error reply raises ConnectionError."""
        with ExitStack() as stack:
            connection = stack.enter_context(connect(self.port))
            if self.authority:
                context = ssl.create_default_context(cafile=self.authority)
                connection = stack.enter_context(context.wrap_socket(connection, server_hostname=LOOPBACK))
            replies = stack.enter_context(connection.makefile("rb"))
            for command in [("AUTH", self.password), words] if self.password else [words]:
                connection.sendall(encode(*map(str.encode, command)))
                if not (line := replies.readline()).startswith((b"+", b":", b"$")):
                    raise ConnectionError(f"port {self.port} answered {command[0]} with {line!r}")
            return replies.read(max(int(line[1:]), 0)) if line.startswith(b"$") else line[1:].strip()

    def clocks(self) -> list[float]:
        return [node.cpu_seconds() for node in self.nodes]

    def wait_until_idle(self) -> None:
        deadline = time.monotonic() + IDLE_WAIT_SECONDS_MAX
        while time.monotonic() < deadline:
            before = sum(self.clocks())
            time.sleep(IDLE_SECONDS)
            if sum(self.clocks()) - before < IDLE_SHARE * IDLE_SECONDS * len(self.nodes):
                return

    def encode_job(self, load: Load, seconds: float, first_serial: int) -> bytes:
        # Every server gets the same draws, and a load's draws differ from those of its fixtures.
        seed = zlib.crc32(f"{first_serial} {load.requests}".encode())
        settings = [self.port, bool(self.authority), load.is_http, load.reconnects, seconds * 1000, load.requests_max]
        if load.is_http:
            counted = job.encode_http_role(load.connections, load.requests, self.call)
        else:
            # A connection that is opened again does not repeat its greeting.
            login = f"AUTH {self.password} {';' if load.reconnects else '=>'} " if self.password else ""
            counted = job.encode_role(load.connections, load.depth, login + load.requests, self.call)
        side = job.encode_role(load.side_connections, 1, load.side_requests, self.call)
        return b" ".join([*(b"%d" % number for number in [*settings, first_serial, seed]), counted, side]) + b"\n"

    def send(self, load: Load, seconds: float = FILL_SECONDS_MAX, first_serial: int = 0) -> Run:
        """Sends the load to whatever the server holds."""
        encoded = self.encode_job(load, seconds, first_serial)
        with subprocess.Popen([self.generator], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as generator:
            assert generator.stdin and generator.stdout
            # A generator that has stopped has printed its reason.
            with suppress(BrokenPipeError):
                generator.stdin.write(encoded)
                generator.stdin.flush()
            line = generator.stdout.readline()
            before = self.clocks()
            if line == b"ready\n":
                generator.stdin.write(b"1\n")
                generator.stdin.flush()
                line = generator.stdout.readline()
                time.sleep(AFTERMATH_SECONDS)
            after = self.clocks()
        count, reply_bytes, side_replies, elapsed, error = line.decode(errors="replace").split(" ", 4)
        divisor = max(int(count), 1)
        return Run(
            request_count=int(count),
            rate=int(count) / (float(elapsed) or math.inf),
            reply_bytes=int(reply_bytes) / divisor,
            side_replies=int(side_replies) / divisor,
            costs_us=[(end - start) * 1e6 / divisor for start, end in zip(before, after, strict=True)],
            error=error.strip(),
        )

    def measure(self, load: Load, seconds: float) -> Run:
        """Gives the server the load's fixtures unless it has them, and then sends the load."""
        if self.contents.fixtures != load.fixtures:
            self.contents.fixtures = None
            self.call("FLUSHALL", "SYNC")
            for step in (step for name in load.fixtures for step in table.fixtures()[name]):
                if (filling := self.send(step)).error:
                    return filling
        self.contents.fixtures = None if load.changes_fixtures else load.fixtures
        self.wait_until_idle()
        return self.send(load, seconds)


@dataclass(frozen=True)
class Result:
    """The runs of one load on one server, one for each round."""

    runs: list[Run]

    @property
    def error(self) -> str:
        return next((run.error for run in self.runs if run.error), "")

    @property
    def cost_us(self) -> float:
        return math.nan if self.error else statistics.median(self.costs_us())

    def costs_us(self) -> list[float]:
        return [sum(run.costs_us) for run in self.runs]

    def of_first_nodes(self, count: int) -> "Result":
        return Result([replace(run, costs_us=run.costs_us[:count]) for run in self.runs])

    def over(self, other: "Result") -> float:
        """The median ratio of the costs, or NaN if either side got an error."""
        return math.nan if self.error or other.error else ratio(self.costs_us(), other.costs_us()).median


def compare(load: Load, targets: Mapping[str, Target], seconds: float, rounds: int) -> dict[str, Result]:
    """The first run without an error sets the number of requests, so that all servers' data grows alike."""
    fixed: Load | None = None

    def measure(target: Target) -> Run:
        nonlocal fixed
        if fixed:
            return target.measure(fixed, PATIENCE * seconds)
        run = target.measure(load, seconds)
        if not run.error:
            fixed = replace(load, requests_max=run.request_count)
        return run

    slices = {name: partial(measure, target) for name, target in targets.items()}
    return {name: Result(runs) for name, runs in interleave(slices, rounds).items()}
