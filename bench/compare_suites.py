"""What compare.py can measure: the systems, the loads, and the suites that combine them."""

import re
from dataclasses import dataclass

NO_DISK = ("--save", "", "--appendonly", "no")
FSYNC_ALWAYS = ("--save", "", "--appendonly", "yes", "--appendfsync", "always")
# A load with large values uses fewer keys, so that every system's copies fit in memory together.
VALUES_BYTES_MAX = 100 << 20


@dataclass(frozen=True)
class System:
    title: str
    program: str
    nodes: int
    flags: tuple[str, ...] = ()
    # Set only for a Kvorum build other than that of --kvorum.
    binary: str | None = None


SYSTEMS = {
    "kvorum": System("Kvorum", "kvorum", 3),
    "kvorum-memory": System("Kvorum, memory", "kvorum", 3, ("--storage", "memory")),
    "kvorum-1-group": System("Kvorum, 1 group", "kvorum", 3, ("--groups", "1")),
    "kvorum-16-groups": System("Kvorum, 16 groups", "kvorum", 3, ("--groups", "16")),
    "kvorum-single": System("One Kvorum node", "kvorum", 1),
    "valkey": System("Valkey Cluster, no disk", "valkey-server", 9, NO_DISK),
    "valkey-fsync": System("Valkey Cluster, fsync always", "valkey-server", 9, FSYNC_ALWAYS),
    "valkey-single": System("One Valkey, no disk", "valkey-server", 1, NO_DISK),
    "valkey-single-fsync": System("One Valkey, fsync always", "valkey-server", 1, FSYNC_ALWAYS),
    "redis": System("Redis Cluster, no disk", "redis-server", 9, NO_DISK),
}


@dataclass(frozen=True)
class Suite:
    """The defaults of the flags with the same names."""

    systems: str
    baseline: str
    loads: str
    tool: str = "kvorum-load"
    keys: int = 100_000
    key_bytes: int = 16
    size: int = 64
    rate: int = 0
    seconds: float = 3


SUITES = {
    "cluster": Suite(
        "kvorum,kvorum-memory,valkey,valkey-fsync,redis",
        "valkey",
        "set:1,set:16,set:64,get:1,get:16",
        tool="redis-benchmark",
        keys=1_000_000,
    ),
    "single": Suite("kvorum-single,valkey-single-fsync", "valkey-single-fsync", "set:1,set:16", tool="redis-benchmark"),
    "values": Suite("kvorum,kvorum-memory,valkey", "valkey", "set:1:10kb,set:1:100kb"),
    "groups": Suite("kvorum-1-group,kvorum,kvorum-16-groups", "kvorum-1-group", "set:16"),
    "latency": Suite("kvorum,kvorum-memory,valkey", "valkey", "mixed:1", key_bytes=32, size=256, rate=28000, seconds=5),
}


@dataclass(frozen=True)
class Load:
    title: str
    # "set", "get", or "mixed" for as many SETs as GETs.
    command: str
    pipeline: int
    value_bytes: int
    keys: int


def parse_load(text: str, default_bytes: int, keys_max: int) -> Load:
    match = re.fullmatch(r"(set|get|mixed):([1-9]\d*)(?::([1-9]\d*)(kb|mb|))?", text)
    if not match:
        raise ValueError(f"{text!r} is not a load; write set, get or mixed, then :PIPELINE, then optionally :SIZE")
    command, pipeline, size, unit = match.groups()
    title = f"{'Mixed' if command == 'mixed' else command.upper()} P={pipeline}"
    value_bytes = default_bytes
    if size:
        title += f", {size} {unit.upper() or 'B'}"
        value_bytes = int(size) << {"": 0, "kb": 10, "mb": 20}[unit]
    return Load(title, command, int(pipeline), value_bytes, max(1, min(keys_max, VALUES_BYTES_MAX // value_bytes)))
