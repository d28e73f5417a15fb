"""Starts the servers of one system for compare.py, reads their counters, and waits until they are idle."""

import os
import socket
import statistics
import subprocess
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass

from compare_suites import System

KEY_SLOTS = 16384
PRIMARIES = 3
# A system's client ports are followed by its peer ports, so it takes twice as many ports as this.
NODES_MAX = 10
WAIT_SECONDS_MAX = 120
# A system is idle when, for this long, it uses at most 1.5 times its CPU time at rest plus this share of a core.
IDLE_SECONDS = 0.15
IDLE_MARGIN_CORES = 0.08
CLUSTER_FLAGS = ["--cluster-enabled", "yes", "--repl-diskless-sync-delay", "0"]
# A replica that lags must catch up. By default it would be disconnected, and the primary would stop sending to it.
CLUSTER_FLAGS += ["--client-output-buffer-limit", "replica 0 0 0"]


def encode(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def connect(port: int) -> socket.socket:
    return socket.create_connection(("127.0.0.1", port), timeout=60)


def ask(port: int, command: str, *more: str) -> str:
    """For commands whose reply is a string. `more` are words with spaces. An error reply raises ConnectionError."""
    with connect(port) as connection, connection.makefile("rb") as replies:
        connection.sendall(encode(*command.encode().split(), *map(str.encode, more)))
        line = replies.readline()
        if line.startswith(b"$"):
            return replies.read(int(line[1:])).decode()
        if line.startswith(b"+"):
            return line[1:].decode().strip()
        raise ConnectionError(f"port {port} answered {command} with {line!r}")


def info(port: int) -> dict[str, str]:
    return dict(line.split(":", 1) for line in ask(port, "INFO everything").splitlines() if ":" in line)


def subfield(text: str, name: str) -> int:
    """One figure of an INFO value like `calls=2,usec=7`."""
    return int(dict(pair.split("=") for pair in text.split(","))[name])


@dataclass
class Servers:
    system: System
    ports: range
    processes: list[subprocess.Popen[bytes]]
    directory: str
    # The share of a core that the servers use before their first load, for timers and heartbeats.
    resting_cores: float = 0

    def cpu_seconds(self) -> float:
        """User and system time, with that of the finished children that rewrote an append-only file."""
        total = 0.0
        for process in self.processes:
            # The id that clock_getcpuclockid(3) returns. This clock is finer than the 10 ms ticks of /proc.
            total += time.clock_gettime(~process.pid << 3 | 2)
            with open(f"/proc/{process.pid}/stat") as stat:
                total += sum(map(int, stat.read().rsplit(")", 1)[1].split()[13:15])) / os.sysconf("SC_CLK_TCK")
        return total

    def counters(self, counted: tuple[str, ...]) -> Counter[str]:
        """The clients' `counted` commands as "requests". Every other counter is a fault that spoils a run."""
        counters: Counter[str] = Counter()
        for fields in map(info, self.ports):
            for name, value in fields.items():
                if name.removeprefix("cmdstat_") in counted and fields["role"] == "master":
                    counters["requests"] += subfield(value, "calls")
                elif name.startswith("errorstat_"):
                    counters[name] += subfield(value, "count")
                elif name in ("keyspace_misses", "sync_full"):
                    counters[name] += int(value)
        return counters

    def flush(self) -> None:
        for port in self.key_slots() if self.system.nodes > 1 else self.ports:
            ask(port, "FLUSHALL")

    def key_slots(self) -> dict[int, list[int]]:
        """The key slots of each port that serves any."""
        served: dict[int, list[int]] = defaultdict(list)
        for fields in (line.split() for line in ask(self.ports[0], "CLUSTER NODES").splitlines()):
            port = int(fields[1].split("@")[0].rsplit(":", 1)[1])
            for ends in (field.split("-") for field in fields[8:] if field[0].isdigit()):
                served[port] += range(int(ends[0]), int(ends[-1]) + 1)
        return served

    def wait_for(self, condition: Callable[[], bool], what: str) -> None:
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        failure = ""
        while time.monotonic() < deadline:
            for port, process in zip(self.ports, self.processes, strict=True):
                if process.poll() is not None:
                    with open(os.path.join(self.directory, f"{port}.log")) as log:
                        sys.exit(f"compare: a server of {self.system.title!r} exited:\n{log.read()[-1500:]}")
            try:
                if condition():
                    return
            except ConnectionError as error:
                failure = f": {error}"
            time.sleep(0.02)
        sys.exit(f"compare: {self.system.title!r} did not {what} within {WAIT_SECONDS_MAX} s{failure}")

    def settle(self) -> None:
        """Waits for the work that a load left behind, so that it does not fall into the next system's run."""
        self.wait_for(lambda: self.is_caught_up() and self.is_idle(), "become idle")
        os.sync()

    def is_caught_up(self) -> bool:
        """True if all copies of each log are at the same position, and no append-only file is being rewritten."""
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
        before = self.cpu_seconds()
        time.sleep(IDLE_SECONDS)
        return (self.cpu_seconds() - before) / IDLE_SECONDS

    def is_up(self) -> bool:
        return all("cluster_state:ok" in ask(port, "CLUSTER INFO") for port in self.ports)


def start(system: System, binary: str, first_port: int, directory: str, stack: ExitStack) -> Servers:
    """Returns when the system is ready for a load. Closing `stack` kills the servers."""
    servers = Servers(system, range(first_port, first_port + system.nodes), [], directory)
    for port in servers.ports:
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind(("127.0.0.1", port))
            except OSError as error:
                sys.exit(f"compare: cannot use port {port}: {error.strerror}; choose other ports with --port")
        with open(os.path.join(directory, f"{port}.log"), "w") as log:
            process = subprocess.Popen([binary, *arguments(servers, port)], stdout=log, stderr=log)
        stack.callback(process.wait)
        stack.callback(process.kill)
        servers.processes.append(process)
    servers.wait_for(lambda: all(ask(port, "PING") for port in servers.ports), "answer")
    if system.program == "kvorum":
        servers.wait_for(lambda: servers.is_up() and has_even_leaders(servers), "spread its leaders")
    elif system.nodes > 1:
        form_cluster(servers)
    servers.resting_cores = statistics.median(servers.busy_cores() for _ in range(5))
    return servers


def arguments(servers: Servers, port: int) -> list[str]:
    system, place, peer_port = servers.system, os.path.join(servers.directory, str(port)), str(port + NODES_MAX)
    words = ["--bind", "127.0.0.1", "--port", str(port), *system.flags]
    if system.program == "kvorum":
        peers = ",".join(f"127.0.0.1:{peer}" for peer in servers.ports)
        cluster = ["--initial-cluster", peers] if system.nodes > 1 else []
        return ["server", *words, "--data-dir", place, "--peer-port", peer_port, "--http-port", "0", *cluster]
    os.mkdir(place)
    cluster = [*CLUSTER_FLAGS, "--cluster-port", peer_port] if system.nodes > 1 else []
    return [*words, "--dir", place, *cluster]


def has_even_leaders(servers: Servers) -> bool:
    led = [int(info(port)["groups_led"]) for port in servers.ports]
    return max(led) - min(led) <= 1 and len(servers.key_slots()) == sum(count > 0 for count in led)


def form_cluster(servers: Servers) -> None:
    """Makes primaries of the first three Valkey or Redis servers, and replicas of the others."""
    ports = servers.ports
    for index, port in enumerate(ports):
        ask(port, f"CLUSTER SET-CONFIG-EPOCH {index + 1}")
    for index, port in enumerate(ports[:PRIMARIES]):
        first, end = (KEY_SLOTS * step // PRIMARIES for step in (index, index + 1))
        ask(port, f"CLUSTER ADDSLOTSRANGE {first} {end - 1}")
    for index, port in enumerate(ports):
        for other in ports[:index]:
            ask(port, f"CLUSTER MEET 127.0.0.1 {other} {other + NODES_MAX}")
    servers.wait_for(servers.is_up, "form a cluster")
    for index, port in enumerate(ports[PRIMARIES:]):
        ask(port, f"CLUSTER REPLICATE {ask(ports[index % PRIMARIES], 'CLUSTER MYID')}")
        # Loads ask the first server for the roles, and gossip would take several seconds to tell it.
        ask(port, f"CLUSTER MEET 127.0.0.1 {ports[0]} {ports[0] + NODES_MAX}")

    def is_replicating() -> bool:
        online = sum(ask(port, "INFO replication").count("state=online") for port in ports[:PRIMARIES])
        return online == ask(ports[0], "CLUSTER NODES").count("slave") == len(ports) - PRIMARIES

    servers.wait_for(is_replicating, "connect its replicas")
