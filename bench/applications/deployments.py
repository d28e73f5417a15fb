"""Starts Valkey, or three Kvorum nodes and a proxy, and reads their counters. They serve all loads and rounds."""

from collections import Counter
from dataclasses import dataclass, field
from typing import Any

import redis
from harness.nodes import Host, Launcher, Node, addresses_of, free_ports, wait_on

from applications.measuring import Address, wait_until

FIRST_PORT = 7600


@dataclass
class Deployment:
    """Servers that hold one data set. `processes` is empty if someone else started them."""

    nodes: list[Address]
    proxy: Address | None = None
    processes: dict[Address, Node] = field(default_factory=dict)
    clients: dict[Address, Any] = field(default_factory=dict)

    def client(self, address: Address) -> Any:
        if address not in self.clients:
            self.clients[address] = address.connect()
        return self.clients[address]

    def groups(self, node: Address) -> list[dict[str, Any]]:
        """The node's replicas of Raft groups. Valkey has none."""
        return [value for name, value in self.client(node).info("everything").items() if name.startswith("group_")]

    def leader(self) -> Address:
        if len(self.nodes) == 1:
            return self.nodes[0]
        leaders: list[Address] = []

        def has_one_leader() -> bool:
            leaders[:] = [node for node in self.nodes if any(group["role"] == "leader" for group in self.groups(node))]
            return len(leaders) == 1

        wait_until(has_one_leader, "one node leads")
        return leaders[0]

    def counters(self) -> Counter[str]:
        """Has "entries" and "term" only for Kvorum's nodes, and "cpu_ns" only for servers that were started here."""
        counters: Counter[str] = Counter()
        for node in self.processes.values():
            counters["cpu_ns"] += round(node.cpu_seconds() * 1e9)
        for address in [*self.nodes, *filter(None, [self.proxy])]:
            fields = self.client(address).info("everything")
            counters["misses"] += fields.get("keyspace_misses", 0)
            counters["errors"] += sum(value["count"] for name, value in fields.items() if name.startswith("errorstat_"))
            if groups := [value for name, value in fields.items() if name.startswith("group_")]:
                counters["entries"] = max(counters["entries"], sum(group["applied"] for group in groups))
                counters["term"] = max(counters["term"], sum(group["term"] for group in groups))
        return counters

    def clear(self) -> None:
        """Deletes all keys, and waits for the followers, whose work would otherwise fall into the next run."""
        assert self.processes, "the data of a server that someone else started must stay"
        self.client(self.nodes[0]).flushall()
        wait_until(
            lambda: len({tuple(group["applied"] for group in self.groups(node)) for node in self.nodes}) == 1,
            "the followers have caught up",
        )


def deploy(launch: Launcher, nodes: list[Node], proxy: Node | None = None) -> Deployment:
    """Returns when every server has served a write."""
    servers = [*nodes, *filter(None, [proxy])]
    addresses = [Address(server.host, server.port) for server in servers]
    processes = dict(zip(addresses, servers, strict=True))
    deployment = Deployment(addresses[: len(nodes)], addresses[-1] if proxy else None, processes)
    for server in servers:
        # An instrumented binary writes its profile only when it exits by itself.
        launch.stack.callback(server.stop)

    def is_ready() -> bool:
        try:
            return all(deployment.client(address).set("ready", 1) for address in addresses)
        except redis.RedisError:
            return False

    wait_on(servers, is_ready, "take writes")
    return deployment


def deploy_valkey(launch: Launcher, binary: str, flags: list[str]) -> Deployment:
    return deploy(launch, [launch.valkey(binary, free_ports(FIRST_PORT), flags)])


def deploy_kvorum(launch: Launcher, command: list[str], hosts: list[Host]) -> Deployment:
    """`command` is a binary and flags for its nodes."""
    binary, *flags = command
    port = free_ports(FIRST_PORT)
    nodes = launch.kvorum(binary, port, len(hosts), [*flags, "--cluster-enabled", "no", "--http-port", "0"], hosts)
    proxy = launch.spawn([binary, "proxy", "--join", addresses_of(nodes), "--http-port", "0"], port + len(nodes))
    return deploy(launch, nodes, proxy)
