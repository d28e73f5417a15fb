"""Three servers on a private network, a proxy beside this program, and the faults that a server can suffer."""

import os
import signal
import sys
from contextlib import contextmanager, suppress

import redis
from checking import PATIENCE
from network import OWN_HOST, Network, enter

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "bench"))

from harness.nodes import Launcher, wait_until_ready

HOSTS = ["198.18.0.1", "198.18.0.2", "198.18.0.3"]
PROXY_PORT = 6379
# How long an election takes on a busy machine must not decide the result. The caller's environment overrides these.
PATIENT_NODES = {
    "KVORUM_ELECTION_TIMEOUT_MIN_MS": "500",
    "KVORUM_ELECTION_TIMEOUT_MAX_MS": "1000",
    "KVORUM_PARK_MS_MAX": "60000",
}


def ask(node, *words):
    connection = redis.Connection(host=node.host, port=node.port, socket_timeout=PATIENCE, decode_responses=True)
    try:
        connection.send_command(*words)
        return connection.read_response()
    finally:
        connection.disconnect()


def leads(node):
    return "role=leader" in ask(node, "INFO", "everything")


def take_lead(node):
    """Asks a server to take the leadership over. Returns whether it leads."""
    if not leads(node):
        with suppress(redis.ResponseError):
            ask(node, "CLUSTER", "FAILOVER")
    return leads(node)


class Cluster:
    """The nodes keep their files in the working directory, and run until `stack` is closed."""

    def __init__(self, stack, kvorum):
        os.environ.update(PATIENT_NODES | os.environ)
        self.network, launch = Network(stack, HOSTS), Launcher(stack, os.getcwd())
        hosts = [(host, enter(self.network.pids[host])) for host in HOSTS]
        self.servers = launch.founders(kvorum, PROXY_PORT + 1, [["--cluster-enabled", "no"]] * len(hosts), hosts)
        wait_until_ready(self.servers, PATIENCE)
        self.proxy = launch.proxy(kvorum, PROXY_PORT, self.servers)
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        wait_until_ready([*self.servers, self.proxy], PATIENCE)

    @contextmanager
    def killed(self, node):
        node.kill()
        yield
        node.start()

    @contextmanager
    def paused(self, node):
        node.process.send_signal(signal.SIGSTOP)
        yield
        node.process.send_signal(signal.SIGCONT)

    def cut_off(self, node):
        return self.network.cut(node.host, {OWN_HOST, *HOSTS} - {node.host})

    def cut_off_from_servers(self, node):
        """The proxy still reaches the server, which takes requests that it cannot commit."""
        return self.network.cut(node.host, set(HOSTS) - {node.host})
