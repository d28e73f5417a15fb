"""Builds the load generator, and starts the servers that the wide sweep compares. All keep their data in memory."""

import argparse
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from harness.client import LOOPBACK, ask
from harness.nodes import PEER_PORT_OFFSET, Launcher, launcher, wait_on, wait_until_ready
from harness.programs import find

from wide.table import FOLDER
from wide.target import Result, Target

RIVALS = ("redis", "valkey")
PLAIN_IN_MEMORY = ["--storage", "memory", "--cluster-enabled", "no"]
# Where each set of servers begins, above --port.
TLS_PORT_OFFSET = 30
CLUSTER_PORT_OFFSET = 60


def build_generator(directory: Path, *flags: str) -> Path:
    subprocess.run(["cc", "-O2", "-o", directory / "client", FOLDER / "client.c", *flags], check=True)
    return directory / "client"


def make_certificates(directory: Path) -> None:
    def make(name: str, *more: str) -> None:
        command = "openssl req -x509 -days 1 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256".split()
        files = ["-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt"]
        subprocess.run([*command, *files, *more], cwd=directory, check=True, capture_output=True)

    make("authority", "-addext", "keyUsage=keyCertSign")
    extensions = ["basicConstraints=CA:FALSE", f"subjectAltName=IP:{LOOPBACK}"]
    make("node", "-CA", "authority.crt", "-CAkey", "authority.key", *(f"-addext={each}" for each in extensions))


def better_rival(results: Mapping[str, Result]) -> Result:
    """A rival that lacks the load's commands does not count. If both lack them, the result has an error."""
    return min((results[name] for name in RIVALS), key=lambda result: (bool(result.error), result.cost_us))


@dataclass
class Servers:
    options: argparse.Namespace
    # Holds the generator, and the certificates if a mode needs them.
    directory: Path

    @property
    def generator(self) -> Path:
        return self.directory / "client"

    @property
    def builds(self) -> dict[str, str]:
        """The binaries of Kvorum, by the names of their columns."""
        return {"kvorum": self.options.kvorum} | ({"before": self.options.before} if self.options.before else {})

    def tls_flags(self) -> list[str]:
        files = {"cert": "node.crt", "key": "node.key", "ca-cert": "authority.crt"}
        flags = [word for kind, name in files.items() for word in (f"--tls-{kind}-file", str(self.directory / name))]
        return [*flags, "--tls-auth-clients", "no"]

    def start_kvorum(self, launch: Launcher, binary: str, port: int, authority: Path | None, password: str) -> Target:
        flags = [*PLAIN_IN_MEMORY, "--http-keys", "yes", *self.options.flags]
        flags += ["--tls", "yes", *self.tls_flags()] if authority else []
        flags += ["--requirepass", password] if password else []
        target = Target(self.generator, port, [launch.member(binary, port, flags)], authority, password)
        wait_on(target.nodes, lambda: bool(target.call("DEL", "nothing")), "take a write")
        return target

    def start_rival(self, launch: Launcher, name: str, port: int, authority: Path | None, password: str) -> Target:
        binary = find(f"{name}-server", getattr(self.options, f"{name}_server")).path
        # The launcher waits for an answer at the plain port, without a password.
        own_port = port + PEER_PORT_OFFSET if authority else port
        node = launch.valkey(binary, port, ["--tls-port", str(own_port), *self.tls_flags()] if authority else [])
        if password:
            ask(port, "CONFIG SET requirepass", password)
        return Target(self.generator, own_port, [node], authority, password)

    @contextmanager
    def alone(
        self, *, rivals: tuple[str, ...] = RIVALS, has_tls: bool = False, password: str = ""
    ) -> Iterator[dict[str, Target]]:
        """One server of each rival and of each build, in that order."""
        first = self.options.port + (TLS_PORT_OFFSET if has_tls else 0)
        authority = self.directory / "authority.crt" if has_tls else None
        with launcher() as launch:
            targets = {}
            for port, name in enumerate(rivals, first):
                targets[name] = self.start_rival(launch, name, port, authority, password)
            for port, (name, binary) in enumerate(self.builds.items(), first + len(rivals)):
                targets[name] = self.start_kvorum(launch, binary, port, authority, password)
            yield targets

    @contextmanager
    def replicated(self) -> Iterator[dict[str, Target]]:
        """Three nodes with one group, and a proxy. A target's nodes are in the order in which a write reaches them."""
        binary, port = self.options.kvorum, self.options.port + CLUSTER_PORT_OFFSET
        with launcher() as launch:
            nodes = launch.kvorum(binary, port, 3, [*PLAIN_IN_MEMORY, "--groups", "1", *self.options.flags])
            proxy = launch.proxy(binary, port + len(nodes), nodes)
            wait_until_ready([*nodes, proxy])
            nodes.sort(key=lambda node: "role=leader" not in ask(node.port, "INFO"))
            leader = Target(self.generator, nodes[0].port, nodes)
            through_proxy = Target(self.generator, proxy.port, [proxy, *nodes], contents=leader.contents)
            yield {"leader": leader, "proxy": through_proxy}
