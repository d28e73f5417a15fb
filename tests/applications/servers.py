"""The servers that the applications run against: Kvorum's nodes, or one Redis as a control."""

import argparse
import os
import sys
import tempfile
from contextlib import ExitStack
from typing import Self

from checking import PATIENCE

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "bench"))

from harness.client import ask, cli
from harness.nodes import READY_SECONDS_MAX, Launcher, Node, addresses_of, free_ports, wait_on, wait_until_ready

# Busy workers starve a debug build for longer than the default election timeout, and the checks need to know which
# node leads. The caller's environment overrides these.
PATIENT_ELECTIONS = [
    *("--election-timeout-min-ms", os.environ.get("KVORUM_ELECTION_TIMEOUT_MIN_MS", "1000")),
    *("--election-timeout-max-ms", os.environ.get("KVORUM_ELECTION_TIMEOUT_MAX_MS", "2000")),
]


def choose_port() -> int:
    """Above the ports of tests/clients, so that both can run at once."""
    return free_ports(7401)


class Servers:
    """Servers that run for the length of a `with` block. The block fails if one has ended without being killed."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.launch = Launcher(ExitStack(), tempfile.mkdtemp(dir=options.directory))
        self.running: list[Node] = []

    def start(self) -> None:
        raise NotImplementedError

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.launch.stack.close()
            print(*map(log_of, self.running), sep="\n", file=sys.stderr)
            raise
        return self

    def __exit__(self, *_: object) -> None:
        crashed = [node for node in self.running if node.process.poll() is not None]
        self.launch.stack.close()
        if crashed:
            raise RuntimeError(f"a node has ended\n{log_of(crashed[0])}")


def log_of(node: Node) -> str:
    return f"--- the node on port {node.port}\n{node.log.read_text()[-4000:]}"


class Nodes(Servers):
    """`count` new nodes."""

    def __init__(self, options, count, flags):
        super().__init__(options)
        self.kvorum = os.path.abspath(options.kvorum)
        self.flags = [*flags, *PATIENT_ELECTIONS] if count > 1 else flags
        self.ports = list(range(options.port, options.port + count))

    def flags_of(self, port):
        return self.flags

    def start(self) -> None:
        self.running = self.launch.founders(self.kvorum, self.ports[0], list(map(self.flags_of, self.ports)))
        wait_until_ready(self.running)

    def add(self, node: Node) -> None:
        """Takes a server that has just been started, and waits until it is ready."""
        self.running.append(node)
        wait_until_ready([node], PATIENCE)

    def kill(self, port: int) -> Node:
        node = next(node for node in self.running if node.port == port)
        self.running.remove(node)
        node.kill()
        return node

    def leader(self):
        """The port of the node that leads the only group."""
        leaders: list[int] = []

        def has_one_leader():
            leaders[:] = [port for port in self.ports if "role=leader" in cli(port, "INFO", "everything")]
            return len(leaders) == 1

        wait_on(self.running, has_one_leader, "have one leader", READY_SECONDS_MAX)
        return leaders[0]

    def follower(self):
        leader = self.leader()
        return next(port for port in self.ports if port != leader)

    def kill_leader(self, spare):
        """Returns False, and kills nothing, if the node on port `spare` leads."""
        leader = self.leader()
        if leader != spare:
            self.kill(leader)
        return leader != spare


class SentinelNodes(Nodes):
    """Three plain nodes, whose Sentinel ports follow their client ports."""

    PASSWORD = "for-sentinels"

    def __init__(self, options):
        super().__init__(options, 3, ["--cluster-enabled", "no", "--sentinel-password", self.PASSWORD])
        self.sentinel_ports = {port: port + 3 for port in self.ports}

    def flags_of(self, port):
        return [*self.flags, "--sentinel-port", str(self.sentinel_ports[port])]

    def start(self) -> None:
        super().start()
        question = ["-a", self.PASSWORD, "SENTINEL", "CKQUORUM", "mymaster"]

        def has_quorum() -> bool:
            return all(cli(port, *question).startswith("OK 3 ") for port in self.sentinel_ports.values())

        wait_on(self.running, has_quorum, "see three Sentinels", READY_SECONDS_MAX)

    def client_settings(self):
        """The leader comes first, so that a client loses its Sentinel together with its master."""
        leader = self.leader()
        ports = [self.sentinel_ports[port] for port in sorted(self.ports, key=lambda port: port != leader)]
        return {"SENTINEL_PORTS": " ".join(map(str, ports)), "SENTINEL_PASSWORD": self.PASSWORD}


class ProxiedNodes(Nodes):
    """Plain nodes, and a proxy on the port after theirs."""

    def __init__(self, options, count=3, flags=()):
        super().__init__(options, count, ["--cluster-enabled", "no", *flags])
        self.proxy_port = options.port + count

    def start(self) -> None:
        super().start()
        self.members = addresses_of(self.running)
        self.running.append(self.launch.proxy(self.kvorum, self.proxy_port, self.running))
        wait_until_ready(self.running)

    def join(self, port: int) -> None:
        self.add(self.launch.member(self.kvorum, port, [*self.flags, "--join", self.members]))


class Redis(Servers):
    """One Redis that syncs every write. Its "failover" is a `kill -9` and a restart."""

    def __init__(self, options):
        super().__init__(options)
        self.binary, self.port = options.redis, options.port

    def start(self) -> None:
        self.running = [self.launch.valkey(self.binary, self.port, ["--appendonly", "yes", "--appendfsync", "always"])]

    def follower(self):
        return self.port

    def kill_leader(self, spare):
        self.running[0].kill()
        self.running[0].start()
        wait_on(self.running, lambda: bool(ask(self.port, "PING")), "answer")
        return True
