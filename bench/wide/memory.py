"""The mode `memory`: bytes per element. New servers are filled twice, and the second filling counts."""

import statistics
import sys
import time
from typing import NamedTuple

from harness.client import info

from wide import table
from wide.report import print_row, print_summary
from wide.servers import RIVALS, Servers
from wide.table import Load, Shape
from wide.target import Target

ELEMENTS_PER_PIPELINE = 500
# The time that a server gets to free the buffers of a closed connection.
SETTLE_SECONDS = 0.5


class Size(NamedTuple):
    resident: float
    used: float


def fill(targets: dict[str, Target], shape: Shape, first_serial: int) -> dict[str, Size]:
    """Returns each server's size afterwards."""
    depth = max(ELEMENTS_PER_PIPELINE // shape.elements_per_request, 1)
    load = Load(shape.requests, connections=1, depth=depth, requests_max=shape.request_count)
    for name, target in targets.items():
        run = target.send(load, first_serial=first_serial)
        if run.error or run.request_count < shape.request_count:
            sys.exit(f"bench: {name} was not filled with {shape.name}: {run.error or 'the time ran out'}")
    time.sleep(SETTLE_SECONDS)
    return {
        name: Size(target.nodes[0].resident(), int(info(target.port, "memory")["used_memory"]))
        for name, target in targets.items()
    }


def bytes_per_element(servers: Servers, shape: Shape) -> dict[str, Size]:
    with servers.alone() as targets:
        first = fill(targets, shape, 0)
        second = fill(targets, shape, shape.request_count)
    count = shape.request_count * shape.elements_per_request
    return {
        name: Size((after.resident - first[name].resident) / count, (after.used - first[name].used) / count)
        for name, after in second.items()
    }


def memory(servers: Servers) -> bool:
    options, builds = servers.options, list(servers.builds)
    names = [*builds, *RIVALS]
    ratios: dict[str, dict[str, float]] = {}
    print_row("shape", [*builds, *(f"{name} {figure}" for figure in ("RSS", "used") for name in names)])
    for shape in (shape for shape in table.shapes() if options.only.search(shape.name)):
        rounds = [bytes_per_element(servers, shape) for _ in range(options.rounds)]
        resident = {name: statistics.median(sizes[name].resident for sizes in rounds) for name in names}
        used = [statistics.median(sizes[name].used for sizes in rounds) for name in names]
        own = [resident[build] / min(resident[name] for name in RIVALS) for build in builds]
        for build, ratio in zip(builds, own, strict=True):
            ratios.setdefault(f"Resident bytes, {build}", {})[shape.name] = ratio
        print_row(shape.name, [*own, *resident.values(), *used])
    for title, of_build in ratios.items():
        print_summary(title, of_build)
    return bool(ratios)
