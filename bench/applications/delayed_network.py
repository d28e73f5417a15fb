"""Three hosts in network namespaces, with a delay between them. This program reaches each of them without delay."""

import itertools
import os
import subprocess
import sys
from contextlib import ExitStack

from network import MARK, Network, enter, ip, leave_machine_network

HOSTS = ["198.18.0.1", "198.18.0.2", "198.18.0.3"]
DEVICE = "delay"


def enter_own_network() -> None:
    """Starts this program again in an empty network namespace, or exits with the reason why that is impossible."""
    if MARK not in os.environ:
        trial = f"nsenter --version && ip link add type veth && ip tuntap add {DEVICE} mode tun && ip rule list"
        as_root = "--map-root-user" if os.geteuid() else ""
        done = subprocess.run(f"unshare --net {as_root} sh -c '{trial}'", shell=True, capture_output=True, text=True)
        if done.returncode:
            sys.exit(
                f"applications: cannot make the delayed network: {done.stderr.strip()}\n"
                "It needs unshare, nsenter, ip and /dev/net/tun, and root or user namespaces. "
                "`--networks loopback` needs none of them."
            )
    leave_machine_network()
    ip(os.getpid(), "link set lo up")


def build(stack: ExitStack, round_trip_ms: float) -> dict[str, list[str]]:
    """Returns, for each host, the words that run a program there. The network lasts until `stack` is closed."""
    network = Network(stack, HOSTS)
    program = os.path.join(os.path.dirname(__file__), "delay_line.py")
    command = [*enter(network.router), sys.executable, program, DEVICE, str(round_trip_ms / 2000)]
    line = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
    if not line.stdout or not line.stdout.readline():
        sys.exit("applications: the delay line did not start")
    # A packet that returns from the delay line arrives on another device than its source address suggests.
    accept_any_source = "for filter in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 > $filter; done"
    subprocess.run([*enter(network.router), "sh", "-c", accept_any_source], check=True)
    ip(
        network.router,
        f"link set {DEVICE} up",
        f"route add default dev {DEVICE} table 100",
        f"rule add iif {DEVICE} priority 10 lookup main",
        *(f"rule add from {one} to {other} priority 20 lookup 100" for one, other in itertools.permutations(HOSTS, 2)),
    )
    return {host: enter(network.pids[host]) for host in HOSTS}
