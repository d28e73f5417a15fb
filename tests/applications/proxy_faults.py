"""Runs redis-py, ioredis and Celery through a proxy, while three servers in turn are killed, paused and cut off.

No client may see an error or lose a connection, and every write and task must happen exactly once. A fault begins
while all loads are running, and lasts until each of them has made progress without the server.
"""

import argparse
import itertools
import os
import re
import shutil
import signal
import sys
import tempfile
from contextlib import ExitStack

from checking import print_logs, until
from loads import Loads
from network import leave_machine_network
from proxy_cluster import PROXY_PORT, Cluster, leads, take_lead

CLIENT_LOOPS = ["single", "pipeline", "multi", "script", "push", "pop"]
LOADS = {
    "redis-py": (sys.executable, "proxy_load.py", CLIENT_LOOPS),
    "ioredis": ("node", "proxy_load.js", CLIENT_LOOPS),
    "celery": (sys.executable, "proxy_celery.py", ["sent", "runs"]),
}
# One fault in this many is aimed at a follower.
FOLLOWER_PERIOD = 7


def strike(number, fault, node, cluster, loads):
    """Returns whether the fault hit the leader."""
    others = [server for server in cluster.servers if server is not node]
    leader = node if number % FOLLOWER_PERIOD else others[0]
    until(lambda: take_lead(leader), f"{leader.host} leads")
    loads.wait_for_progress()
    was_leader = leads(node)
    role, what = "leader" if was_leader else "follower", fault.__name__.replace("_", " ")
    print(f"fault {number}: the {role} {node.host} is {what}", flush=True)
    with fault(node):
        until(lambda: any(map(leads, others)), "another server leads")
        loads.wait_for_progress()
    cluster.wait_until_ready()
    return was_leader


def run(stack, options):
    cluster = Cluster(stack, options.kvorum)
    loads, leader_faults = Loads(stack, LOADS, PROXY_PORT), 0
    # Four faults and three servers, so every twelve turns cover all pairs.
    faults = itertools.cycle([cluster.killed, cluster.paused, cluster.cut_off, cluster.cut_off_from_servers])
    for number, fault, node in zip(range(1, options.faults + 1), faults, itertools.cycle(cluster.servers)):
        loads.wait_for("celery.runs", options.tasks * number // options.faults)
        leader_faults += strike(number, fault, node, cluster, loads)
    loads.wait_for_progress()
    summaries = loads.finish()
    # Celery's pools replace a closed connection without a trace in its logs.
    unknown = re.findall(r"^kvorum_unknown_outcomes_total\S* (\d+)", cluster.proxy.page("/metrics"), re.MULTILINE)
    assert set(unknown) == {"0"}, f"the proxy's count of unknown outcomes is {unknown}"
    assert 2 * leader_faults > options.faults, f"only {leader_faults} faults hit the leader"
    print(f"{options.faults} faults, {leader_faults} at the leader", *summaries, sep="; ")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kvorum", metavar="BINARY", type=os.path.abspath, required=True)
    parser.add_argument("--faults", type=int, default=4, help="[default: 4, one of each kind]")
    parser.add_argument("--tasks", type=int, default=200, help="the least number of Celery tasks [default: 200]")
    options = parser.parse_args()
    leave_machine_network()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    directory = tempfile.mkdtemp(prefix="kvorum-proxy-faults-")
    os.chdir(directory)
    with ExitStack() as stack:
        try:
            run(stack, options)
        except BaseException:
            print_logs()
            print(f"the logs and data are kept in {directory}", file=sys.stderr)
            raise
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
