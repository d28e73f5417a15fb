"""A private network in which links can be cut. It needs Linux, `ip`, `unshare` and `nsenter`.

This program and each server have a network namespace of their own, linked to a router's. The namespaces have no names
and no link to the machine's network, so they vanish with their processes.
"""

import os
import subprocess
import sys
from contextlib import contextmanager

OWN_HOST, ROUTER_HOST = "198.18.0.253", "198.18.0.254"
MARK = "APPLICATIONS_IN_OWN_NETWORK"


def leave_machine_network():
    """Starts this program again in an empty network namespace, unless that has happened."""
    if os.environ.get(MARK) != str(os.getpid()):
        as_root = ["--map-root-user"] if os.geteuid() else []
        command = ["unshare", "--net", *as_root, sys.executable, *sys.argv]
        os.execvpe(command[0], command, {**os.environ, MARK: str(os.getpid())})


def enter(pid):
    """The words that run a program in the network namespace of a process. The program keeps its process id."""
    return ["nsenter", f"--net=/proc/{pid}/ns/net"]


def ip(pid, *commands):
    subprocess.run([*enter(pid), "ip", "-batch", "-"], input="\n".join(commands) + "\n", text=True, check=True)


def new_namespace(stack):
    """Returns the id of a process that holds a new namespace until its input is closed."""
    command = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
    holder = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
    if not holder.stdout.readline():
        raise RuntimeError("cannot make a network namespace")
    return holder.pid


class Network:
    def __init__(self, stack, hosts):
        assert os.environ.get(MARK) == str(os.getpid()), "the machine's own routes must not be changed"
        self.router = new_namespace(stack)
        self.pids = {OWN_HOST: os.getpid()} | {host: new_namespace(stack) for host in hosts}
        subprocess.run([*enter(self.router), "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward"], check=True)
        for index, (host, pid) in enumerate(self.pids.items()):
            link = f"link{index}"
            ip(self.router, f"link add {link} type veth peer name uplink netns {pid}", f"link set {link} up")
            ip(self.router, f"addr add {ROUTER_HOST} peer {host} dev {link}")
            ip(pid, "link set lo up", "link set uplink up", f"addr add {host} peer {ROUTER_HOST} dev uplink")
            ip(pid, f"route add default via {ROUTER_HOST}")

    @contextmanager
    def cut(self, host, others):
        """The router drops all packets between `host` and `others`, and tells neither side."""
        ways = [way for other in others for way in (f"from {host} to {other}", f"from {other} to {host}")]
        ip(self.router, *(f"rule add {way} priority 100 blackhole" for way in ways))
        yield
        ip(self.router, *(f"rule del {way} priority 100 blackhole" for way in ways))
