"""A stand-in for a container engine.

Each container has its own address, user and read-only root directory, so that host names, ports and paths need no
rewriting. The calling process is the "host": it reaches the containers' addresses, but does not know their names.
"""

import contextlib
import copy
import itertools
import json
import os
import re
import shlex
import shutil
import socket
import subprocess
import threading
from pathlib import Path

from checking import ROOT, run

SUBNET = "192.0.2"


class Image:
    """What the Dockerfile's last stage says about running a node."""

    def __init__(self):
        stage = (ROOT / "Dockerfile").read_text().split("\nFROM ")[-1]
        last = dict(re.findall(r"^([A-Z]+) (.*)", stage, re.MULTILINE))
        self.user = last["USER"]
        self.environment = dict(word.split("=") for word in last["ENV"].split())
        self.entrypoint = json.loads(last["ENTRYPOINT"])
        self.health_check = json.loads(last["HEALTHCHECK"].split(" CMD ")[1])
        source, target = last["COPY"].split()[-2:]
        self.files = {target: ROOT / source}


class Network:
    def __init__(self, directory, kvorum):
        self.directory, self.kvorum = directory, kvorum
        self.numbers = itertools.count(2)
        self.addresses = {"localhost": "127.0.0.1"}
        os.umask(0o022)
        # `ip netns` keeps its names here. The mount is private to this run.
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        ip("link set lo up", "link add name switch type bridge", f"address add {SUBNET}.1/24 dev switch")
        # Without an address of its own, a bridge changes it as ports come and go.
        ip("link set switch address 02:00:00:00:00:01 up")

    def region(self, name: str) -> "Network":
        """Another installation on the same switch, with its own host names and volumes."""
        region = copy.copy(self)
        region.directory, region.addresses = self.directory / f"region-{name}", {"localhost": "127.0.0.1"}
        region.directory.mkdir()
        return region

    def attach(self, name):
        """Makes a network namespace with a new address, and points `name` at it."""
        number = next(self.numbers)
        space, address = f"net{number}", f"{SUBNET}.{number}"
        ip(f"netns add {space}", f"link add {space} type veth peer name eth0 netns {space}")
        ip(f"link set {space} master switch up")
        ip(f"-n {space} address add {address}/24 dev eth0", f"-n {space} link set eth0 up")
        ip(f"-n {space} link set lo up")
        self.addresses[name] = address
        (self.directory / "hosts").write_text("".join(f"{at} {host}\n" for host, at in self.addresses.items()))
        return space, address

    def volume(self, name, owner, mode=0o755):
        path = self.directory / "volumes" / name
        path.mkdir(parents=True, exist_ok=True)
        run("chown", owner, path)
        path.chmod(mode)
        return path


class Container:
    def __init__(self, network, name, command, environment, user, mounts):
        """Starts `command`. `mounts` maps paths in the container to files or directories outside."""
        self.space, self.address = network.attach(name)
        self.environment = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", **environment}
        program = Path(command[0]).name
        system = ["/usr/bin", "/usr/lib", "/bin", "/lib", "/lib64", "/proc", "/dev/null", "/dev/urandom"]
        mounts = {path: Path(path) for path in system if os.path.exists(path)} | mounts
        mounts["/etc/hosts"] = network.directory / "hosts"
        mounts[f"/usr/local/bin/{program}"] = network.kvorum if program == "kvorum" else Path(shutil.which(program))
        self.enter = self.prepare_root(network.directory / self.space, mounts, user)
        with open(network.directory / f"{name}.log", "a") as log:
            self.process = subprocess.Popen([*self.enter, *command], env=self.environment, stdout=log, stderr=log)

    def prepare_root(self, root, mounts, user):
        """Returns the words that run a command in the container. Only that command sees the mounts."""
        script = []
        for target, source in mounts.items():
            place = root / target.lstrip("/")
            place.parent.mkdir(parents=True, exist_ok=True)
            (place.mkdir if source.is_dir() else place.touch)()
            script.append(shlex.join(["mount", "--bind", str(source), str(place)]))
        (root / "etc/nsswitch.conf").write_text("hosts: files\n")
        script.append(shlex.join(["exec", "chroot", f"--userspec={user}", str(root)]) + ' "$@"')
        return ["ip", "netns", "exec", self.space, "sh", "-ec", "\n".join(script), "sh"]

    def execute(self, *command):
        return run(*self.enter, *command, env=self.environment)

    def publish(self, outer, port):
        """Relays connections from an address of the host to a port of the container."""
        listener = socket.create_server(outer)

        def accept():
            while True:
                near, _ = listener.accept()
                try:
                    far = socket.create_connection((self.address, port))
                except OSError:
                    near.close()
                    continue
                for ends in (near, far), (far, near):
                    threading.Thread(target=relay, args=ends, daemon=True).start()

        threading.Thread(target=accept, daemon=True).start()

    def stop(self):
        self.process.terminate()
        assert self.process.wait(60) == 0
        ip(f"link delete {self.space}")


def ip(*commands):
    for command in commands:
        run("ip", *command.split())


def relay(source, sink):
    with contextlib.suppress(OSError):
        while received := source.recv(65536):
            sink.sendall(received)
        sink.shutdown(socket.SHUT_WR)
