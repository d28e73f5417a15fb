"""Starts the systems that the command line asks for. A target is a deployment and the way that clients reach it."""

import argparse
import sys
from dataclasses import dataclass
from typing import Literal

from harness.client import LOOPBACK
from harness.nodes import Host, Launcher
from harness.programs import build_kvorum, find, identify

from applications import delayed_network
from applications.benchmark_loads import benchmark
from applications.deployments import Deployment, deploy_kvorum, deploy_valkey
from applications.measuring import Address

VALKEYS = {
    "valkey": ("Valkey", ["--appendonly", "no"]),
    "valkey-fsync": ("Valkey, appendfsync always", ["--appendonly", "yes", "--appendfsync", "always"]),
}
ROUTES = {"leader": "at the leader", "proxy": "through a proxy"}
# No load uses this prefix, so all their keys are at home.
SPREAD_FLAGS = ["--spread", "spread:", "--groups", "3"]


@dataclass(frozen=True)
class Target:
    title: str
    deployment: Deployment
    route: Literal["leader", "proxy"] = "leader"

    def address(self) -> Address:
        if self.route == "leader":
            return self.deployment.leader()
        assert self.deployment.proxy
        return self.deployment.proxy


def start_valkeys(options: argparse.Namespace, launcher: Launcher, setup: list[str]) -> list[Target]:
    """A single server has no other nodes to be far from, so it serves as the baseline for both networks."""
    targets = []
    for title, flags in (VALKEYS[name] for name in options.systems if name in VALKEYS):
        program = find("valkey-server", options.valkey_server)
        setup.append(f"{title}: {program.version} {' '.join(flags)}")
        targets.append(Target(title, deploy_valkey(launcher, program.path, flags)))
    return targets


def start_kvorums(options: argparse.Namespace, launcher: Launcher, setup: list[str]) -> list[Target]:
    if not options.networks:
        return []
    builds = {"Kvorum": [options.kvorum or build_kvorum()], **dict(options.also)}
    for name, (binary, *flags) in builds.items():
        setup.append(" ".join([f"{name}: 3 x {identify(binary).version} --cluster-enabled no", *flags]))
    targets = []
    for network in options.networks:
        hosts: list[Host] = [(LOOPBACK, [])] * 3
        suffix = ""
        if network == "delayed":
            hosts = list(delayed_network.build(launcher.stack, options.delay_ms).items())
            suffix = f", {options.delay_ms:g} ms"
        deployments = {name: deploy_kvorum(launcher, command, hosts) for name, command in builds.items()}
        if network == "delayed":
            pings = ["-c", "1", "-n", "100", "PING"]
            found_ms = float(benchmark(deployments["Kvorum"].nodes[1], pings, 0, hosts[0][1])["p50_latency_ms"])
            if found_ms < options.delay_ms:
                sys.exit(f"applications: the delay has no effect: a PING between two nodes takes {found_ms} ms")
            setup.append(f"Delayed network: a PING between two nodes' hosts takes {found_ms:.2f} ms")
        for route in (name for name in options.systems if name in ROUTES):
            targets += [Target(f"{name} {ROUTES[route]}{suffix}", deployments[name], route) for name in builds]
        if "spread" in options.systems:
            for name, command in builds.items():
                deployment = deploy_kvorum(launcher, [*command, *SPREAD_FLAGS], hosts)
                targets.append(Target(f"{name} with spread and three groups{suffix}", deployment, "proxy"))
    return targets
