"""Starts the servers of one system for compare.py, reads their counters, and waits until they are idle."""

import os
import statistics
import time
from collections import Counter, defaultdict
from contextlib import ExitStack
from dataclasses import dataclass

from harness.client import ask, info, key_slots
from harness.nodes import PEER_PORT_OFFSET, Launcher, Node, wait_on

from comparison.suites import System

# A system's client ports are followed by its peer ports, so it takes twice as many ports as this.
NODES_MAX = PEER_PORT_OFFSET
# A system is idle when, for this long, it uses at most 1.5 times its CPU time at rest plus this share of a core.
IDLE_SECONDS = 0.15
IDLE_MARGIN_CORES = 0.08
# A replica that lags must catch up. By default it would be disconnected, and the primary would stop sending to it.
CLUSTER_FLAGS = ["--client-output-buffer-limit", "replica 0 0 0"]


def subfield(text: str, name: str) -> int:
    """One figure of an INFO value like `calls=2,usec=7`."""
    return int(dict(pair.split("=") for pair in text.split(","))[name])


@dataclass
class Servers:
    system: System
    ports: range
    nodes: list[Node]
    # The share of a core that the servers use before their first load, for timers and heartbeats.
    resting_cores: float = 0

    def cpu_seconds(self) -> list[float]:
        """Each node's user and system time, with that of the finished children that rewrote an append-only file."""
        times = []
        for node in self.nodes:
            with open(f"/proc/{node.process.pid}/stat") as stat:
                ticks = sum(map(int, stat.read().rsplit(")", 1)[1].split()[13:15]))
            times.append(node.cpu_seconds() + ticks / os.sysconf("SC_CLK_TCK"))
        return times

    def leader(self) -> int | None:
        """The place among `nodes` of the one that takes all writes, if there is one."""
        if not self.system.is_cluster:
            return 0
        owners = list(key_slots(self.ports[0]))
        return self.ports.index(owners[0]) if len(owners) == 1 else None

    def counters(self, counted: tuple[str, ...]) -> Counter[str]:
        """The clients' `counted` commands as "requests". Every other counter is a fault that spoils a run."""
        counters: Counter[str] = Counter()
        for fields in map(info, self.ports):
            for name, value in fields.items():
                if name.removeprefix("cmdstat_") in counted and fields["role"] == "master":
                    counters["requests"] += subfield(value, "calls")
                elif name == "cmdstat_cluster|slots" and not self.system.is_cluster:
                    # This refusal is how bench/load learns that there is no cluster.
                    counters["errorstat_ERR"] -= subfield(value, "failed_calls")
                elif name.startswith("errorstat_"):
                    counters[name] += subfield(value, "count")
                elif name in ("keyspace_misses", "sync_full"):
                    counters[name] += int(value)
        return counters

    def flush(self) -> None:
        for port in key_slots(self.ports[0]) if self.system.is_cluster else self.ports[:1]:
            ask(port, "FLUSHALL")

    def settle(self) -> None:
        """Waits for the work that a load left behind, so that it does not fall into the next system's run."""
        wait_on(self.nodes, lambda: self.is_caught_up() and self.is_idle(), "become idle")
        os.sync()

    def is_caught_up(self) -> bool:
        """True if all copies of each log are at the same position, and no append-only file is being rewritten."""
        if self.system.program == "floor":
            return True
        positions = defaultdict(set)
        for fields in map(info, self.ports):
            if "1" in (fields["aof_rewrite_in_progress"], fields["aof_rewrite_scheduled"]):
                return False
            positions[fields["master_replid"]].add(int(fields["master_repl_offset"]))
            for name, value in fields.items():
                if name.startswith("group_"):
                    positions[name].add(subfield(value, "applied"))
        return all(len(copies) == 1 for copies in positions.values())

    def is_idle(self) -> bool:
        """INFO does not tell when Kvorum writes a snapshot or compacts its memory, but the processor time does."""
        return self.busy_cores() <= 1.5 * self.resting_cores + IDLE_MARGIN_CORES

    def busy_cores(self) -> float:
        before = sum(self.cpu_seconds())
        time.sleep(IDLE_SECONDS)
        return (sum(self.cpu_seconds()) - before) / IDLE_SECONDS


def start(system: System, binary: str, port: int, directory: str, stack: ExitStack) -> Servers:
    """Returns when the system is ready for a load. Closing `stack` kills the servers."""
    launch, ports = Launcher(stack, directory), range(port, port + system.nodes)
    if system.program == "kvorum":
        nodes = launch.kvorum(binary, port, system.nodes, [*system.flags, "--http-port", "0"])
        wait_on(nodes, lambda: has_even_leaders(ports), "spread their leaders")
    elif system.program == "floor":
        nodes, ports = launch.floor(binary, port), ports[:1]
    elif system.has_one_primary:
        nodes = launch.valkey_primary(binary, port, system.nodes, [*system.flags, *CLUSTER_FLAGS])
    elif system.nodes > 1:
        nodes = launch.valkey_cluster(binary, port, system.nodes, [*system.flags, *CLUSTER_FLAGS])
    else:
        nodes = [launch.valkey(binary, port, system.flags)]
    servers = Servers(system, ports, nodes)
    servers.resting_cores = statistics.median(servers.busy_cores() for _ in range(5))
    return servers


def has_even_leaders(ports: range) -> bool:
    led = [int(info(port)["groups_led"]) for port in ports]
    return max(led) - min(led) <= 1 and len(key_slots(ports[0])) == sum(count > 0 for count in led)
