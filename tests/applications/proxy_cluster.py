"""Three servers on a private network, a proxy beside this program, and the faults that a server can suffer."""

import http.client
import os
import signal
import subprocess
from contextlib import closing, contextmanager, suppress

import redis
from checking import PATIENCE, until
from network import OWN_HOST, Network, enter

SERVERS = ["198.18.0.1", "198.18.0.2", "198.18.0.3"]
PROXY = "127.0.0.1"
PORT, HTTP_PORT = 6379, 7379
# How long an election takes on a busy machine must not decide the result. The caller's environment overrides these.
PATIENT_NODES = {
    "KVORUM_ELECTION_TIMEOUT_MIN_MS": "500",
    "KVORUM_ELECTION_TIMEOUT_MAX_MS": "1000",
    "KVORUM_PARK_MS_MAX": "60000",
}


def page(host, path):
    """A page of the node's HTTP port, or an empty text if the node does not serve it now."""
    with suppress(OSError), closing(http.client.HTTPConnection(host, HTTP_PORT, timeout=PATIENCE)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        if response.status == 200:
            return response.read().decode()
    return ""


def ask(host, *words):
    connection = redis.Connection(host=host, port=PORT, socket_timeout=PATIENCE, decode_responses=True)
    try:
        connection.send_command(*words)
        return connection.read_response()
    finally:
        connection.disconnect()


def leads(host):
    return "role=leader" in ask(host, "INFO", "everything")


def take_lead(host):
    """Asks a server to take the leadership over. Returns whether it leads."""
    if not leads(host):
        with suppress(redis.ResponseError):
            ask(host, "CLUSTER", "FAILOVER")
    return leads(host)


class Cluster:
    """The nodes keep their files in the working directory, and run until `stack` is closed."""

    def __init__(self, stack, kvorum):
        self.stack, self.kvorum, self.network = stack, kvorum, Network(stack, SERVERS)
        self.nodes = {}
        for hosts in (SERVERS, [PROXY]):
            for host in hosts:
                self.start(host)
            until(self.is_ready, "the nodes are ready")

    def start(self, host):
        members = ",".join(f"{server}:{PORT}" for server in SERVERS)
        if host == PROXY:
            command = [self.kvorum, "proxy", "--join", members]
        else:
            command = [*enter(self.network.pids[host]), self.kvorum, "server", "--bind", host, "--data-dir", host]
            command += ["--initial-cluster", members, "--cluster-enabled", "no", "--protected-mode", "no"]
        with open("proxy.log" if host == PROXY else f"server-{host}.log", "a") as log:
            env = PATIENT_NODES | os.environ
            node = subprocess.Popen([*command, "--port", str(PORT)], env=env, stdout=log, stderr=log)
        self.nodes[host] = self.stack.enter_context(node)
        self.stack.callback(node.kill)

    def is_ready(self):
        for host, node in self.nodes.items():
            assert node.poll() is None, f"the node at {host} has ended"
        return all(page(host, "/readyz") for host in self.nodes)

    @contextmanager
    def killed(self, host):
        self.nodes[host].kill()
        self.nodes[host].wait()
        yield
        self.start(host)

    @contextmanager
    def paused(self, host):
        self.nodes[host].send_signal(signal.SIGSTOP)
        yield
        self.nodes[host].send_signal(signal.SIGCONT)

    def cut_off(self, host):
        return self.network.cut(host, {OWN_HOST, *SERVERS} - {host})

    def cut_off_from_servers(self, host):
        """The proxy still reaches the server, which takes requests that it cannot commit."""
        return self.network.cut(host, set(SERVERS) - {host})
