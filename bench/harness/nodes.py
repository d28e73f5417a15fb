"""Starts Kvorum, Valkey and Redis servers, and reads what the kernel knows about their processes."""

import http.client
import re
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from systems import System

from harness.client import KEY_SLOTS, LOOPBACK, SILENT_SECONDS_MAX, ask, cli, key_slots

MB = 1 << 20
PEER_PORT_OFFSET = 10
HTTP_PORT_OFFSET = 20
# Kvorum's own offsets of the HTTP and peer ports, which `kvorum local` uses.
DEFAULT_PORT_OFFSETS = (1000, 10000)
PRIMARIES = 3
WAIT_SECONDS_MAX = 120
READY_SECONDS_MAX = 60
SPREAD_SECONDS_MAX = 20
STOP_SECONDS_MAX = 20

# A host's address, and the words that run a program there.
Host = tuple[str, list[str]]


class Node:
    """One server. Its data is in the directory `place`, and stays there from one start to the next."""

    def __init__(self, command: list[str], host: str, port: int, place: Path) -> None:
        self.command, self.host, self.port, self.place = command, host, port, place
        self.log = place.with_suffix(".log")
        self.earlier_peak = 0
        self.start()

    def start(self) -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log)

    def stop(self) -> None:
        self.process.terminate()
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(STOP_SECONDS_MAX)
        self.kill()

    def kill(self) -> None:
        if self.process.poll() is None:
            with suppress(FileNotFoundError):  # Only Linux has /proc.
                self.earlier_peak = self.peak()
            self.process.kill()
            self.process.wait()

    def page(self, path: str) -> str:
        """A page of Kvorum's HTTP port, or an empty text if the node does not serve the page now."""
        connection = http.client.HTTPConnection(self.host, self.port + HTTP_PORT_OFFSET, SILENT_SECONDS_MAX)
        with suppress(OSError), closing(connection):
            connection.request("GET", path)
            if (response := connection.getresponse()).status == 200:
                return response.read().decode()
        return ""

    def status(self, name: str) -> int:
        """A size in /proc/PID/status, in bytes. A process that is exiting has none."""
        with open(f"/proc/{self.process.pid}/status") as status:
            return next((int(line.split()[1]) * 1024 for line in status if line.startswith(name)), 0)

    def resident(self) -> int:
        return self.status("VmRSS:")

    def charge(self) -> int:
        """The resident size without the pages of files, such as the program, which the kernel can reclaim."""
        return self.status("RssAnon:") + self.status("RssShmem:")

    def peak_charge(self) -> int:
        """Since the start or `reset_peak`. The kernel's peak includes the pages of files, which hardly change."""
        return self.status("VmHWM:") - self.status("RssFile:")

    def reset_peak(self) -> None:
        Path(f"/proc/{self.process.pid}/clear_refs").write_text("5")

    def peak(self) -> int:
        """The highest charge of all starts."""
        return max(self.earlier_peak, self.peak_charge())

    def cpu_seconds(self) -> float:
        # The id that clock_getcpuclockid(3) returns. This clock is finer than the 10 ms ticks of /proc.
        return time.clock_gettime(~self.process.pid << 3 | 2)

    def groups(self, field: str) -> list[int]:
        """One of INFO's figures for each replica."""
        return [int(figure) for figure in re.findall(rf"(?m)^group_\d+:.*\b{field}=(\d+)", cli(self.port, "info"))]


@dataclass
class Launcher:
    """Closing `stack` kills the servers. They keep their files in `directory`."""

    stack: ExitStack
    directory: str

    def place(self, port: int) -> Path:
        return Path(self.directory, str(port))

    def spawn(self, command: list[str], port: int, host: str = LOOPBACK) -> Node:
        return self.run([*command, "--bind", host, "--port", str(port)], port, host)

    def run(self, command: list[str], port: int, host: str = LOOPBACK) -> Node:
        # A benchmark would reconfigure and fill a server that it found at the port.
        if host == LOOPBACK and not is_free(port):
            sys.exit(f"bench: cannot use port {port}; choose other ports with --port")
        node = Node(command, host, port, self.place(port))
        self.stack.callback(node.kill)
        return node

    def member(self, binary: str, port: int, flags: Sequence[str] = (), host: Host | None = None) -> Node:
        """One Kvorum node, by default on loopback. Returns at once."""
        address, enter = host or (LOOPBACK, [])
        words = [*flags, "--data-dir", str(self.place(port)), "--peer-port", str(port + PEER_PORT_OFFSET)]
        words += [] if "--http-port" in flags else ["--http-port", str(port + HTTP_PORT_OFFSET)]
        words += [] if address == LOOPBACK else ["--protected-mode", "no"]
        return self.spawn([*enter, binary, "server", *words], port, address)

    def founders(self, binary: str, port: int, flags: list[Sequence[str]], hosts: Sequence[Host] = ()) -> list[Node]:
        """A new cluster on consecutive ports, with a node for each list in `flags`. Returns at once."""
        members = list(enumerate(hosts or [(LOOPBACK, [])] * len(flags), port))
        addresses = ",".join(f"{host}:{own}" for own, (host, _) in members)
        founding = ["--initial-cluster", addresses] if len(members) > 1 else []
        return [self.member(binary, own, [*flags[own - port], *founding], host) for own, host in members]

    def kvorum(
        self, binary: str, port: int, count: int, flags: Sequence[str] = (), hosts: Sequence[Host] = ()
    ) -> list[Node]:
        """A cluster on consecutive ports, by default on loopback. Returns when it has formed."""
        nodes = self.founders(binary, port, [flags] * count, hosts)
        wait_until_formed(nodes)
        return nodes

    def proxy(self, binary: str, port: int, nodes: Iterable[Node]) -> Node:
        """A proxy on loopback. Returns at once."""
        flags = ["--join", addresses_of(nodes), "--http-port", str(port + HTTP_PORT_OFFSET)]
        return self.spawn([binary, "proxy", *flags], port)

    def valkey(self, binary: str, port: int, flags: Sequence[str] = ()) -> Node:
        """One Valkey or Redis that takes no snapshots by itself. Returns when it answers."""
        self.place(port).mkdir()
        node = self.spawn([binary, "--dir", str(self.place(port)), "--save", "", *flags], port)
        wait_on([node], lambda: bool(ask(port, "PING")), "answer")
        return node

    def floor(self, binary: str, port: int) -> list[Node]:
        """The leader of bench/floor and its two followers, which serve no clients."""
        followers = [self.run([binary, str(self.place(own)), str(own)], own) for own in (port + 1, port + 2)]
        nodes = [self.run([binary, str(self.place(port)), *map(str, range(port, port + 3))], port), *followers]
        wait_on(nodes, lambda: bool(ask(port, "INFO")), "answer")
        return nodes

    def valkey_primary(self, binary: str, port: int, count: int, flags: Sequence[str] = ()) -> list[Node]:
        """A primary and its replicas, in no cluster."""
        nodes = [self.valkey(binary, port, [*flags, "--repl-diskless-sync-delay", "0"])]
        flags = [*flags, "--replicaof", LOOPBACK, str(port)]
        nodes += [self.valkey(binary, own, flags) for own in range(port + 1, port + count)]
        wait_on(nodes, lambda: ask(port, "INFO replication").count("state=online") == count - 1, "connect the replicas")
        return nodes

    def valkey_cluster(self, binary: str, port: int, count: int, flags: Sequence[str] = ()) -> list[Node]:
        """Valkey or Redis on consecutive ports. The first three are primaries, and the others their replicas."""
        ports = range(port, port + count)
        flags = [*flags, "--cluster-enabled", "yes", "--repl-diskless-sync-delay", "0", "--cluster-port"]
        nodes = [self.valkey(binary, own, [*flags, str(own + PEER_PORT_OFFSET)]) for own in ports]
        for index, own in enumerate(ports):
            ask(own, f"CLUSTER SET-CONFIG-EPOCH {index + 1}")
        for index, own in enumerate(ports[:PRIMARIES]):
            first, end = (KEY_SLOTS * step // PRIMARIES for step in (index, index + 1))
            ask(own, f"CLUSTER ADDSLOTSRANGE {first} {end - 1}")
        for index, own in enumerate(ports):
            for other in ports[:index]:
                ask(own, f"CLUSTER MEET {LOOPBACK} {other} {other + PEER_PORT_OFFSET}")
        wait_on(nodes, lambda: all("cluster_state:ok" in ask(own, "CLUSTER INFO") for own in ports), "form a cluster")
        for index, own in enumerate(ports[PRIMARIES:]):
            ask(own, f"CLUSTER REPLICATE {ask(ports[index % PRIMARIES], 'CLUSTER MYID')}")
            # Loads ask the first server for the roles, and gossip would take several seconds to tell it.
            ask(own, f"CLUSTER MEET {LOOPBACK} {port} {port + PEER_PORT_OFFSET}")

        def is_replicating() -> bool:
            online = sum(ask(own, "INFO replication").count("state=online") for own in ports[:PRIMARIES])
            return online == ask(port, "CLUSTER NODES").count("slave") == count - PRIMARIES

        wait_on(nodes, is_replicating, "connect the replicas")
        return nodes


@contextmanager
def launcher() -> Iterator[Launcher]:
    with tempfile.TemporaryDirectory(prefix="kvorum-bench-") as directory, ExitStack() as stack:
        yield Launcher(stack, directory)


@contextmanager
def cluster(binary: str, port: int, count: int, flags: Sequence[str] = ()) -> Iterator[list[Node]]:
    """For a benchmark that needs no other servers than these Kvorum nodes."""
    with launcher() as launch:
        yield launch.kvorum(binary, port, count, flags)


def addresses_of(nodes: Iterable[Node]) -> str:
    return ",".join(f"{node.host}:{node.port}" for node in nodes)


def is_free(port: int) -> bool:
    try:
        socket.create_server((LOOPBACK, port)).close()
    except OSError:
        return False
    return True


def free_ports(lowest: int) -> int:
    """The first of ten free client ports whose peer and HTTP ports are free too."""
    offsets = (0, PEER_PORT_OFFSET, HTTP_PORT_OFFSET, *DEFAULT_PORT_OFFSETS)
    for first in range(lowest, 9000, 50):
        if all(is_free(first + offset + index) for offset in offsets for index in range(PEER_PORT_OFFSET)):
            return first
    sys.exit("bench: no free ports")


def wait_for(condition: Callable[[], bool], seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.05)
    return True


def wait_on(nodes: list[Node], condition: Callable[[], bool], what: str, seconds: float = WAIT_SECONDS_MAX) -> None:
    """Ends the program if a node exits or the time runs out. A ConnectionError in `condition` counts as false."""
    failure = ""

    def holds() -> bool:
        nonlocal failure
        for node in nodes:
            if node.process.poll() is not None:
                sys.exit(f"bench: the server at port {node.port} exited:\n{node.log.read_text()[-1500:]}")
        try:
            return condition()
        except ConnectionError as error:
            failure = f": {error}"
            return False

    if not wait_for(holds, seconds):
        sys.exit(f"bench: the servers from port {nodes[0].port} on did not {what} within {seconds} s{failure}")


def wait_until_formed(nodes: list[Node]) -> None:
    def is_formed() -> bool:
        return all("cluster_state:ok" in ask(node.port, "CLUSTER KVORUM INFO", host=node.host) for node in nodes)

    wait_on(nodes, is_formed, "form a cluster")


def wait_until_ready(nodes: list[Node], seconds: float = READY_SECONDS_MAX) -> None:
    """Asks Kvorum's nodes and proxies as a load balancer does."""
    wait_on(nodes, lambda: all(node.page("/readyz") for node in nodes), "become ready", seconds)


def wait_until_spread(nodes: list[Node]) -> None:
    """Gives every Kvorum node time to become the leader of some key slots."""
    wait_for(lambda: len(key_slots(nodes[0].port)) == len(nodes), SPREAD_SECONDS_MAX)


def pause_rebalance(binary: str, port: int) -> None:
    """Keeps the scheduler from moving leaders and slots."""
    command = [binary, "cluster", "pause-rebalance", "--node", f"{LOOPBACK}:{port}"]
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)


def leader_of(nodes: list[Node], key: str) -> Node:
    return next(node for node in nodes if not cli(node.port, "type", key).startswith("MOVED"))


def as_system(nodes: list[Node]) -> System:
    """What the loads of systems.py take."""
    return System("kvorum", nodes[0].port, [node.process for node in nodes])  # type: ignore[no-untyped-call]
