"""Starts Valkey, or three Kvorum nodes and a proxy, and reads their counters. They serve all loads and rounds."""

import os
import socket
import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import Any

import redis
from compare_tools import RunError

from applications.measuring import Address, wait_until

LOOPBACK = "127.0.0.1"
PEER_PORT_OFFSET = 10_000
STOP_SECONDS_MAX = 20


@dataclass
class Deployment:
    """Servers that hold one data set. `processes` is empty if someone else started them."""

    nodes: list[Address]
    proxy: Address | None = None
    processes: dict[Address, subprocess.Popen[bytes]] = field(default_factory=dict)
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
        for process in self.processes.values():
            # The id that clock_getcpuclockid(3) returns.
            counters["cpu_ns"] += time.clock_gettime_ns(~process.pid << 3 | 2)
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
        self.client(self.leader()).flushall()
        wait_until(
            lambda: len({tuple(group["applied"] for group in self.groups(node)) for node in self.nodes}) == 1,
            "the followers have caught up",
        )


def stop(process: subprocess.Popen[bytes]) -> None:
    """Asks first, because an instrumented binary writes its profile only when it exits."""
    process.terminate()
    try:
        process.wait(STOP_SECONDS_MAX)
    except subprocess.TimeoutExpired:
        process.kill()


@dataclass
class Launcher:
    """Hands out ports and directories. Closing `stack` stops the servers."""

    stack: ExitStack
    directory: str
    next_port: int = 7600

    def free_port(self) -> int:
        """A client port that is free, as is its peer port."""
        while True:
            self.next_port += 1
            try:
                for port in (self.next_port, self.next_port + PEER_PORT_OFFSET):
                    socket.create_server((LOOPBACK, port)).close()
                return self.next_port
            except OSError:
                continue

    def place(self, address: Address) -> str:
        return os.path.join(self.directory, str(address.port))

    def spawn(self, deployment: Deployment, address: Address, command: list[str]) -> None:
        with open(f"{self.place(address)}.log", "w") as log:
            words = [*command, "--bind", address.host, "--port", str(address.port)]
            process = self.stack.enter_context(subprocess.Popen(words, stdout=log, stderr=log))
        self.stack.callback(stop, process)
        deployment.processes[address] = process

    def wait_ready(self, deployment: Deployment) -> None:
        """Waits until every process has served a write."""

        def is_ready() -> bool:
            for address, process in deployment.processes.items():
                if process.poll() is not None:
                    with open(f"{self.place(address)}.log") as log:
                        sys.exit(f"applications: the server at {address} exited:\n{log.read()[-1500:]}")
            try:
                return all(deployment.client(address).set("ready", 1) for address in deployment.processes)
            except redis.RedisError:
                return False

        try:
            wait_until(is_ready, f"the servers at {deployment.nodes[0]} take writes")
        except RunError as error:
            sys.exit(f"applications: {error}")

    def valkey(self, binary: str, flags: list[str]) -> Deployment:
        address = Address(LOOPBACK, self.free_port())
        deployment = Deployment([address])
        os.mkdir(self.place(address))
        self.spawn(deployment, address, [binary, "--dir", self.place(address), "--save", "", *flags])
        self.wait_ready(deployment)
        return deployment

    def kvorum(self, command: list[str], hosts: list[tuple[str, list[str]]]) -> Deployment:
        """`command` is a binary and flags for its nodes. Each host comes with the words that run a program there."""
        binary, *flags = command
        deployment = Deployment([Address(host, self.free_port()) for host, _ in hosts])
        members = ",".join(map(str, deployment.nodes))
        flags += ["--initial-cluster", members, "--cluster-enabled", "no", "--http-port", "0"]
        for node, (host, enter) in zip(deployment.nodes, hosts, strict=True):
            own = ["--data-dir", self.place(node), *([] if host == LOOPBACK else ["--protected-mode", "no"])]
            self.spawn(deployment, node, [*enter, binary, "server", *flags, *own])
        self.wait_ready(deployment)
        deployment.proxy = Address(LOOPBACK, self.free_port())
        self.spawn(deployment, deployment.proxy, [binary, "proxy", "--join", members, "--http-port", "0"])
        self.wait_ready(deployment)
        return deployment
