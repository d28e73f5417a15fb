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
    # A command that clients send at the end of each pipeline, and that does not count as a request.
    after_pipeline: str = ""
    # The first node takes all writes, and there is no slot map.
    has_one_primary: bool = False

    @property
    def is_cluster(self) -> bool:
        return self.nodes > 1 and not self.has_one_primary


SYSTEMS = {
    "kvorum": System("Kvorum", "kvorum", 3),
    "kvorum-memory": System("Kvorum, memory", "kvorum", 3, ("--storage", "memory")),
    "kvorum-1-group": System("Kvorum, 1 group", "kvorum", 3, ("--groups", "1")),
    "kvorum-16-groups": System("Kvorum, 16 groups", "kvorum", 3, ("--groups", "16")),
    "kvorum-single": System("One Kvorum node", "kvorum", 1),
    "kvorum-single-memory": System("One Kvorum node, memory", "kvorum", 1, ("--storage", "memory")),
    "floor": System("Floor", "floor", 3, has_one_primary=True),
    "valkey-replicas": System("Valkey with two replicas", "valkey-server", 3, NO_DISK, has_one_primary=True),
    "valkey": System("Valkey Cluster, no disk", "valkey-server", 9, NO_DISK),
    "valkey-fsync": System("Valkey Cluster, fsync always", "valkey-server", 9, FSYNC_ALWAYS),
    "valkey-waitaof": System("Valkey Cluster, WAITAOF", "valkey-server", 9, FSYNC_ALWAYS, None, "WAITAOF 1 1 0"),
    "valkey-single": System("One Valkey, no disk", "valkey-server", 1, NO_DISK),
    "valkey-single-fsync": System("One Valkey, fsync always", "valkey-server", 1, FSYNC_ALWAYS),
    "redis": System("Redis Cluster, no disk", "redis-server", 9, NO_DISK),
    "redis-single": System("One Redis, no disk", "redis-server", 1, NO_DISK),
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
    seconds: float = 5


SUITES = {
    "cluster": Suite(
        "kvorum,kvorum-memory,valkey",
        "valkey",
        "set:1,set:16,get:1,get:16,lpush:16,hset:16,xadd:16,sadd:16,zadd:16",
        tool="redis-benchmark",
        keys=1_000_000,
    ),
    "durable": Suite("kvorum,valkey-waitaof", "valkey-waitaof", "set:1,set:16"),
    "floor": Suite(
        "kvorum-1-group,floor,valkey-replicas",
        "floor",
        "set:1@1,set:1@8,set:1,set:16,set:1:10kb,set:1:100kb",
        seconds=2,
    ),
    "lone": Suite(
        "kvorum-single-memory,valkey-single",
        "valkey-single",
        "set:16,set:1@1,lpush:16,hset:16,zadd:16,script:1@1,script:1",
        tool="redis-benchmark",
    ),
    "single": Suite("kvorum-single,valkey-single-fsync", "valkey-single-fsync", "set:1,set:16", tool="redis-benchmark"),
    "bullmq": Suite("kvorum-single,kvorum-single-memory,redis-single", "redis-single", "add:2000,run:2000", "bullmq"),
    "values": Suite("kvorum,kvorum-memory,valkey", "valkey", "set:1:10kb,set:1:100kb"),
    "groups": Suite("kvorum-1-group,kvorum,kvorum-16-groups", "kvorum-1-group", "set:16"),
    "latency": Suite("kvorum,kvorum-memory,valkey", "valkey", "split:1", key_bytes=32, size=256, rate=28000),
}

# The loads that each tool can make. "mixed" is as many SETs as GETs on shared connections, and "split" is the same
# with the readers on connections of their own.
COMMANDS = {
    "redis-benchmark": ("set", "get", "lpush", "hset", "xadd", "sadd", "zadd", "script"),
    "kvorum-load": ("set", "get", "mixed", "split"),
    "bullmq": ("add", "run"),
}


@dataclass(frozen=True)
class Load:
    title: str
    command: str
    # For BullMQ, the jobs of one addBulk.
    pipeline: int
    value_bytes: int
    keys: int
    clients: int

    @property
    def needs_keys(self) -> bool:
        """True if the load uses keys that are set beforehand. Every run of another load starts without keys."""
        return self.command in ("set", "get", "mixed", "split")

    @property
    def counted(self) -> tuple[str, ...]:
        """The commands that count as its requests."""
        both = ("set", "get")
        return {"mixed": both, "split": both, "script": ("evalsha",)}.get(self.command, (self.command,))


def parse_load(text: str, default_bytes: int, keys_max: int, default_clients: int) -> Load:
    match = re.fullmatch(r"([a-z]+):([1-9]\d*)(?::([1-9]\d*)(kb|mb|))?(?:@([1-9]\d*))?", text)
    if not match:
        raise ValueError(f"{text!r} is not a load; write COMMAND:PIPELINE, then optionally :SIZE and @CLIENTS")
    command, pipeline, size, unit, clients = match.groups()
    names = {"mixed": "Mixed", "split": "Split", "script": "Script", "add": "Add jobs", "run": "Add and run jobs"}
    title = f"{names.get(command, command.upper())} P={pipeline}"
    value_bytes = default_bytes
    if size:
        title += f", {size} {unit.upper() or 'B'}"
        value_bytes = int(size) << {"": 0, "kb": 10, "mb": 20}[unit]
    if clients:
        title += ", 1 client" if clients == "1" else f", {clients} clients"
    keys = max(1, min(keys_max, VALUES_BYTES_MAX // value_bytes))
    return Load(title, command, int(pipeline), value_bytes, keys, int(clients or default_clients))
