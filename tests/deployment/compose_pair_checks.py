"""Runs conf/compose.yaml in two regions with the manual's settings, promotes the standby, and fails back.

Both regions' nodes have the same names, so a link that used those would lead back to its own cluster.
"""

import re
from collections.abc import Callable

import redis
from checking import ROOT, client, ok, status, wait
from compose_checks import read_services, start
from containers import SUBNET, Image, Network, ip
from redis.backoff import NoBackoff
from redis.retry import Retry

MANUAL = (ROOT / "docs/operate/deployment.md").read_text().split("\n### With Compose\n")[1].split("\n## ")[0]
# The machines' addresses in the manual, and in this check.
ADDRESSES = {"10.0.0.1": f"{SUBNET}.201", "10.1.0.1": f"{SUBNET}.202"}
PORTS = 7001, 7002, 7003
KEY_COUNT = 100
Keys = dict[str, str]


class Region:
    def __init__(self, network: Network, name: str, settings: str) -> None:
        """Starts the nodes. `settings` is the manual's conf/.env for this region."""
        self.name, network = name, network.region(name)
        for example, address in ADDRESSES.items():
            settings = settings.replace(example, address)
        variables = dict(re.findall(r"^(\w+)=(.*)", settings, re.MULTILINE))
        self.address = variables["PUBLISH_KVORUM_ON"]
        ip(f"address add {self.address}/24 dev switch")
        services = read_services(network, settings)
        for service in services.values():
            # Both regions share this host's loopback.
            service["ports"] = [port for port in service["ports"] if port["host_ip"] != "127.0.0.1"]
        exposed = [(port["host_ip"], port["target"]) for service in services.values() for port in service["ports"]]
        assert exposed == [(self.address, 6379)] * 3, exposed
        self.nodes = [start(network, node, service) for node, service in services.items() if "build" in service]
        for node in self.nodes:
            wait("the health check", node.execute, *Image().health_check)
        self.clients = [client(self.address, port, variables["KVORUM_REQUIREPASS"]) for port in PORTS]

    def write(self, prefix: str) -> Keys:
        keys = {f"{prefix}:{number}": str(number) for number in range(KEY_COUNT)}
        assert self.clients[1].mset(keys)
        return keys

    def has(self, keys: Keys) -> bool:
        return all(node.mget(keys) == list(keys.values()) and node.dbsize() == len(keys) for node in self.clients)

    def promote(self) -> str:
        (command,) = re.findall(r"^docker compose .* exec kvorum-1 (.* promote.*)", MANUAL, re.MULTILINE)
        return str(self.nodes[0].execute("sh", "-c", f"{command} 2>&1"))

    def await_following(self, source: "Region", keys: Keys) -> None:
        wait(f"the keys in {self.name}", self.has, keys)
        link = wait(f"the link of {self.name}", lambda: status(self.clients[0])["pair"]["link"])
        assert re.findall(r"[\w.-]+:\d+", link["source"]) == [f"{source.address}:{port}" for port in PORTS], link
        assert_raises(redis.ReadOnlyError, self.write, "refused")
        for region in self, source:
            for port in PORTS:
                stranger = redis.Redis(region.address, port, retry=Retry(NoBackoff(), 0))
                assert_raises(redis.AuthenticationError, stranger.dbsize)


def assert_raises(error: type[Exception], action: Callable[..., object], *arguments: object) -> None:
    try:
        result = action(*arguments)
    except error:
        return
    raise AssertionError(f"{error.__name__} was expected, but the result is {result}")


def check(network: Network) -> None:
    first, second = re.findall(r"```ini\n(.*?)```", MANUAL, re.DOTALL)
    east = Region(network, "east", first)
    rules = ["on", ">STANDBY_PASSWORD", "+standby", "~*"]
    wait("the user", east.clients[0].execute_command, "ACL", "SETUSER", "standby", *rules)
    keys = east.write("founding")
    west = Region(network, "west", second)
    west.await_following(east, keys)
    ok("compose: a second installation is founded as a standby, and only client ports with a password are exposed")

    for era, (new, old) in enumerate([(west, east), (east, west)], 1):
        keys |= old.write(f"before-{era}")
        output = new.promote()
        assert f"in era {era}" in output and "cannot reach" not in output, output
        assert new.has(keys)
        keys |= new.write(f"after-{era}")
        old.await_following(new, keys)
        ok(f"compose: {new.name} is promoted with every key, and {old.name} follows it at its published ports")
