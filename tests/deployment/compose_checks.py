"""Runs the nodes and the Prometheus of conf/compose.yaml, and uses them from the host."""

import json
import os
from pathlib import Path
from typing import Any

import monitoring_checks
import yaml
from checking import CONF, PASSWORD, client, get, members, ok, run, wait
from containers import Container, Image, Network


def start(network, name, service):
    if "build" in service:
        assert Path(service["build"]["context"], service["build"]["dockerfile"]).is_file()
        image = Image()
        entrypoint, environment, user, mounts = image.entrypoint, image.environment, image.user, image.files
    else:
        entrypoint, environment, user, mounts = [name], {}, "65534:65534", {}
    for volume in service["volumes"]:
        source = volume["source"]
        mounts[volume["target"]] = Path(source) if volume["type"] == "bind" else network.volume(source, user)
    environment |= service.get("environment", {})
    container = Container(network, name, entrypoint + service["command"], environment, user, mounts)
    for port in service["ports"]:
        container.publish((port["host_ip"], int(port["published"])), port["target"])
    return container


def provisioned_board(services):
    """Follows Grafana's provisioning files to the board."""
    files = {Path(volume["target"]): Path(volume["source"]) for volume in services["grafana"]["volumes"]}

    def read(directory):
        (text,) = [source.read_text() for target, source in files.items() if target.parent == Path(directory)]
        return text

    (source,) = yaml.safe_load(read("/etc/grafana/provisioning/datasources"))["datasources"]
    assert source["url"] == f"http://prometheus:{services['prometheus']['ports'][0]['target']}"
    (provider,) = yaml.safe_load(read("/etc/grafana/provisioning/dashboards"))["providers"]
    return json.loads(read(provider["options"]["path"]))


def read_services(network: Network, settings: str) -> dict[str, Any]:
    """`settings` takes the place of conf/.env and of the caller's variables."""
    file = network.directory / "compose.env"
    file.write_text(settings)
    words = ["docker-compose", "--env-file", file, "-f", CONF / "compose.yaml", "config"]
    return yaml.safe_load(run(*words, env={"PATH": os.environ["PATH"], "HOME": str(network.directory)}))["services"]


def check(network):
    services = read_services(network, f"KVORUM_REQUIREPASS={PASSWORD}")
    assert {port["host_ip"] for service in services.values() for port in service["ports"]} == {"127.0.0.1"}
    assert [int(service["mem_limit"]) for service in services.values() if "build" in service] == [1 << 30] * 3
    ok("compose: docker-compose accepts the file, which limits each node's memory and publishes only on loopback")

    start(network, "prometheus", services["prometheus"])
    nodes = [start(network, name, service) for name, service in services.items() if "build" in service]
    for node in nodes:
        wait("the health check", node.execute, *Image().health_check)
    clients = [client("127.0.0.1", port) for port in (7001, 7002, 7003)]
    assert sorted(wait("three members", members, clients[0], 3)) == [f"kvorum-{n}:6379" for n in (1, 2, 3)]
    ok("compose: three nodes form a cluster and pass the image's health check")

    for number, writer in enumerate(clients, 1):
        wait("readiness", get, f"http://127.0.0.1:800{number}/readyz")
        wait("a write", writer.mset, {"a": number, "b": number})
        assert [reader.mget("a", "b") for reader in clients] == [[str(number)] * 2] * 3
    ok("compose: a plain client on the host writes and reads at every published port")

    monitoring_checks.check(provisioned_board(services), clients[:2], nodes[2])
