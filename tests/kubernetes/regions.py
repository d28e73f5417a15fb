"""Runs the manual's commands for two regions, each of which is a namespace with its own context of kubectl.

Pods of one Kubernetes could reach each other by name, so the checks also look at the address that each link uses.
"""

import json
import ssl
from pathlib import Path

import images
from connection import Connection
from installation import Cluster
from manual import Section
from programs import Json, issue_certificate, ok, run, wait

# The load balancers' addresses. They replace the manual's host names, because the DNS knows only `cluster.local`.
ADDRESSES = {"east": "192.0.2.1", "west": "192.0.2.2"}
PLACEHOLDERS = {"REGISTRY": images.REGISTRY} | {f"{name}.example.com": at for name, at in ADDRESSES.items()}
KEY_COUNT = 100
STANDBY_PASSWORD = "STANDBY_PASSWORD"


class Region:
    def __init__(self, name: str) -> None:
        """Creates the Secrets that the manual asks for. Each region has its own password and certificate."""
        self.name, self.address, self.password = name, ADDRESSES[name], f"the-password-of-{name}"
        run("kubectl", "create", "namespace", name)
        run("kubectl", "label", "namespace", name, "pod-security.kubernetes.io/enforce=restricted")
        run("kubectl", "config", "set-context", name, "--cluster=test", "--user=test", f"--namespace={name}")
        issue_certificate(Path("tls"), f"DNS:kvorum,DNS:*.kvorum-nodes.{name}.svc,IP:{self.address}", Path("ca"))
        self.kubectl("create", "secret", "generic", "certificate", "--from-file=ca.crt,tls.crt,tls.key")
        self.kubectl("create", "secret", "generic", "kvorum", f"--from-literal=password={self.password}")

    def kubectl(self, *words: str) -> str:
        return run("kubectl", "--context", self.name, *words)

    def provide_load_balancer(self) -> None:
        """Does what a cloud would. kube-proxy then routes the address, and enforces the Service's source ranges."""
        node_ports = self.kubectl("get", "service/kvorum-pair", "-o=jsonpath={.spec.ports[*].nodePort}")
        assert not node_ports, "a node port would bypass the source ranges"
        status = {"status": {"loadBalancer": {"ingress": [{"ip": self.address}]}}}
        self.kubectl("patch", "service/kvorum-pair", "--subresource=status", "--patch", json.dumps(status))

    def connect(self) -> Connection:
        tls = ssl.create_default_context(cafile="ca.crt")
        tls.check_hostname = False
        return Connection(self.kubectl("get", "pod/kvorum-1", "-o=jsonpath={.status.podIP}"), 6379, self.password, tls)

    def pair(self) -> Json:
        return json.loads(self.connect().call("CLUSTER", "KVORUM", "STATUS"))["pair"] or {}

    def link(self) -> Json:
        return self.pair().get("link") or {}

    def write(self, prefix: str) -> dict[str, str]:
        server, keys = self.connect(), {f"{prefix}:{number}": str(number) for number in range(KEY_COUNT)}
        assert all(server.call("SET", key, value) == "OK" for key, value in keys.items())
        return keys

    def has(self, keys: dict[str, str]) -> bool:
        server = self.connect()
        return bool(server.call("MGET", *keys) == list(keys.values()) and server.call("DBSIZE") == len(keys))


def check_pair(_: Cluster) -> None:
    section = Section("Two regions", "With Helm")
    issue_certificate(Path("ca"))
    east, west = Region("east"), Region("west")
    section.paste("cat > pair.yaml", PLACEHOLDERS)
    east.provide_load_balancer()
    east.connect().call("ACL", "SETUSER", "standby", "on", f">{STANDBY_PASSWORD}", "+standby", "~*")
    keys = east.write("founding")
    section.paste("standbyOf.existingSecret", PLACEHOLDERS)
    west.provide_load_balancer()
    await_following(west, east, keys)
    ok("a second installation is founded as a standby, through the first one's load balancer and with TLS")

    for era, (new, old) in enumerate([(west, east), (east, west)], 1):
        keys |= old.write(f"before-{era}")
        output = section.paste(f"--context {new.name} exec")
        assert f"in era {era}" in output and "cannot reach" not in output, output
        assert new.has(keys)
        keys |= new.write(f"after-{era}")
        await_following(old, new, keys)
        ok(f"{new.name} is promoted with every key, and {old.name} follows it through its load balancer")
    assert not section.unused, section.unused


def await_following(standby: Region, source: Region, keys: dict[str, str]) -> None:
    wait(f"the link of {standby.name}", lambda: standby.link().get("state") == "connected")
    assert standby.link()["source"] == f"{source.address}:6379", standby.pair()
    wait(f"the keys in {standby.name}", lambda: standby.has(keys))
