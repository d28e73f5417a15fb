"""The servers that the applications run against: Kvorum's nodes, or one Redis as a control."""

import os
import socket
import subprocess
import sys
import tempfile

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "clients"))

import restarts  # noqa: E402
import tools  # noqa: E402

# Busy workers starve a debug build for longer than the default election timeout, and the checks need to know which
# node leads. The caller's environment overrides these.
PATIENT_ELECTIONS = {"KVORUM_ELECTION_TIMEOUT_MIN_MS": "1000", "KVORUM_ELECTION_TIMEOUT_MAX_MS": "2000"}


def free_ports(count):
    """The first of `count` free client ports whose HTTP and peer ports are free too."""
    for base in range(7126, 9000, 50):
        try:
            for port in (base + index + offset for index in range(count) for offset in (0, 1000, 10000)):
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", port))
            return base
        except OSError:
            continue
    sys.exit("no free ports")


class Nodes(restarts.Cluster):
    """`count` new nodes, which run for the length of a `with` block."""

    def __init__(self, options, count, flags):
        self.kvorum, self.flags = os.path.abspath(options.kvorum), flags
        self.directory = tempfile.mkdtemp(dir=options.directory)
        self.ports = list(range(options.port, options.port + count))
        self.nodes = {}

    def __enter__(self):
        try:
            for port in self.ports:
                self.start(port)
            self.wait_ready()
        except BaseException:
            self.close()
            print(*map(self.log, self.ports), sep="\n", file=sys.stderr)
            raise
        return self

    def __exit__(self, *_):
        crashed = [port for port, node in self.nodes.items() if node.poll() is not None]
        self.close()
        if crashed:
            raise RuntimeError(f"a node has ended\n{self.log(crashed[0])}")

    def log(self, port):
        with open(os.path.join(self.directory, f"node-{port}.log")) as log:
            return f"--- the node on port {port}\n{log.read()[-4000:]}"

    def flags_of(self, port):
        return self.flags

    def start(self, port):
        data = os.path.join(self.directory, f"node-{port}")
        command = [self.kvorum, "server", "--port", str(port), "--data-dir", data, *self.flags_of(port)]
        env = dict(os.environ)
        if len(self.ports) > 1:
            founders = ",".join(f"127.0.0.1:{port}" for port in self.ports)
            command += ["--initial-cluster" if port in self.ports else "--join", founders]
            env = {**PATIENT_ELECTIONS, **env}
        with open(data + ".log", "a") as log:
            self.nodes[port] = subprocess.Popen(command, env=env, stdout=log, stderr=log)

    def is_ready(self, port):
        # Without this, a node that could not listen would be waited for, or mistaken for the port's owner.
        if self.nodes[port].poll() is not None:
            raise RuntimeError(f"the node on port {port} did not start")
        return super().is_ready(port)

    def leader(self):
        """The port of the node that leads the only group."""
        leaders: list[int] = []

        def has_one_leader():
            leaders[:] = [port for port in self.nodes if "role=leader" in tools.ask(port, "INFO", "everything")]
            return len(leaders) == 1

        if not has_one_leader() and not tools.until(has_one_leader):
            raise TimeoutError(f"expected one leading node, found {leaders}")
        return leaders[0]

    def follower(self):
        leader = self.leader()
        return next(port for port in self.ports if port != leader)

    def kill_leader(self, spare):
        """Returns False, and kills nothing, if the node on port `spare` leads."""
        leader = self.leader()
        if leader != spare:
            self.end(leader, "SIGKILL")
        return leader != spare


class SentinelNodes(Nodes):
    """Three plain nodes, whose Sentinel ports follow their client ports."""

    PASSWORD = "for-sentinels"

    def __init__(self, options):
        super().__init__(options, 3, ["--cluster-enabled", "no", "--sentinel-password", self.PASSWORD])
        self.sentinel_ports = {port: str(port + 3) for port in self.ports}

    def flags_of(self, port):
        return [*self.flags, "--sentinel-port", self.sentinel_ports[port]]

    def is_ready(self, port):
        question = ["-a", self.PASSWORD, "SENTINEL", "CKQUORUM", "mymaster"]
        return super().is_ready(port) and tools.ask(self.sentinel_ports[port], *question).startswith("OK 3 ")

    def client_settings(self):
        """The leader comes first, so that a client loses its Sentinel together with its master."""
        leader = self.leader()
        ports = [self.sentinel_ports[port] for port in sorted(self.ports, key=lambda port: port != leader)]
        return {"SENTINEL_PORTS": " ".join(ports), "SENTINEL_PASSWORD": self.PASSWORD}


class ProxiedNodes(Nodes):
    """Plain nodes, and a proxy on the port after theirs."""

    def __init__(self, options, count=3, flags=()):
        super().__init__(options, count, ["--cluster-enabled", "no", *flags])
        self.proxy_port = options.port + count

    def start_proxy(self):
        members = ",".join(f"127.0.0.1:{port}" for port in self.ports)
        command = [self.kvorum, "proxy", "--port", str(self.proxy_port), "--join", members]
        with open(os.path.join(self.directory, f"node-{self.proxy_port}.log"), "a") as log:
            self.nodes[self.proxy_port] = subprocess.Popen(command, stdout=log, stderr=log)
        if not tools.until(lambda: self.is_ready(self.proxy_port)):
            raise TimeoutError(f"the proxy did not become ready\n{self.log(self.proxy_port)}")


class Redis:
    """One Redis that syncs every write. Its "failover" is a `kill -9` and a restart."""

    def __init__(self, options):
        self.port = options.port
        self.command = [options.redis, "--port", str(self.port), "--bind", "127.0.0.1", "--save", ""]
        self.command += ["--dir", tempfile.mkdtemp(dir=options.directory)]
        self.command += ["--appendonly", "yes", "--appendfsync", "always"]

    def __enter__(self):
        self.process = subprocess.Popen(self.command, stdout=subprocess.DEVNULL)
        if not tools.until(lambda: tools.ask(self.port, "PING") == "PONG"):
            self.__exit__()
            raise TimeoutError("Redis did not start")
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def follower(self):
        return self.port

    def kill_leader(self, spare):
        self.__exit__()
        self.__enter__()
        return True
