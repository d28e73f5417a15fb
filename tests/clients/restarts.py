"""Three nodes that are stopped, started and killed in turn, while twenty clients of a cluster library go on."""
import json
import os
import signal
import subprocess
import sys
import threading
import time

# Also for `run` and failover.py, which import this module before the harness.
sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "bench"))

from harness.client import cli
from harness.nodes import Node, wait_until_ready

# What is promised of a release build: that no end of a node costs more, beside what the clients wait for without any fault.
STOP_MS_PROMISED, KILL_MS_PROMISED = 100, 1000
# In a debug build on a busy machine the times mostly measure the client's own work and the disk, so these only catch a hang.
STOP_MS_MAX, KILL_MS_MAX = 2000, 4000
# Of the processor time that was wanted: a host that takes more makes nodes stand still, elect others and keep nobody's time.
STOLEN_PERCENT_MAX = 25
# For clients to work between two faults.
CALM_S = 1
READY_S = 60


class Host:
    """What the host of a virtual machine takes of its processors, in the seconds in which it took most."""

    def __init__(self):
        self.before, self.most, self.stop = ticks(), 0, threading.Event()
        self.thread = threading.Thread(target=self.watch, daemon=True)
        self.thread.start()

    def watch(self):
        while not self.stop.wait(2):
            (used, stolen), now = self.before, ticks()
            wanted = now[0] - used + now[1] - stolen
            self.most = max(self.most, (now[1] - stolen) * 100 // max(wanted, 1) if wanted > 50 else 0)
            self.before = now

    def keeps_time(self):
        """Ends the watch. Whether bounds on time say something of the nodes."""
        self.stop.set()
        if self.most > STOLEN_PERCENT_MAX:
            print(f"     the host took up to {self.most} % of the processor: no time is held against the nodes", flush=True)
        return self.most <= STOLEN_PERCENT_MAX


def ticks():
    """Used by this machine's processes, and stolen; of all processors, see proc_stat(5)."""
    with open("/proc/stat") as stat:
        fields = list(map(int, stat.readline().split()[1:]))
    return sum(fields[:3]) + sum(fields[5:7]), fields[7]


def end(node: Node, how: str) -> int:
    if how == "SHUTDOWN":
        subprocess.run(["redis-cli", "-p", str(node.port), "SHUTDOWN"], capture_output=True)
    else:
        node.process.send_signal(signal.SIGTERM if how == "SIGTERM" else signal.SIGKILL)
    return node.process.wait(30)


class Load:
    def __init__(self, command):
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def phase(self):
        """What the clients saw since the last call."""
        self.process.stdin.write("\n")
        self.process.stdin.flush()
        line = self.process.stdout.readline()
        if not line:
            raise RuntimeError("the clients ended")
        return json.loads(line)

    def settled(self):
        """The first phase in which the clients do what they are there for."""
        deadline = time.monotonic() + READY_S
        while True:
            time.sleep(CALM_S)
            phase = self.phase()
            if phase["requests"] > 100 or time.monotonic() > deadline:
                return phase

    def last(self):
        """What redis_py_load.py found when it read back all that it had written."""
        self.process.stdin.close()
        return json.loads(self.process.stdout.readline())

    def close(self):
        self.process.stdin.close()
        self.process.wait(60)


def in_time(how, longest, calm_ms, is_release):
    """Whether the ends of nodes have cost clients no more than they may, by the longest that one waited at each."""
    is_kill = how == "SIGKILL"
    if is_release:
        return max(longest) < (KILL_MS_PROMISED if is_kill else STOP_MS_PROMISED) + calm_ms
    return max(longest) < (KILL_MS_MAX if is_kill else STOP_MS_MAX)


def restart_checks(check, name, cluster, command, faults, is_release):
    """`check` prints and counts; `command` starts the clients; `faults` are pairs: how nodes end, and which; `is_release`: what is promised holds."""
    load = Load(command)
    try:
        calm = load.settled()
        check(f"{name}: clients work", calm["requests"] > 100 and not calm["errors"], str(calm))
        for how, nodes in faults:
            host = Host()
            phases = [restart(check, name, cluster, load, how, node) for node in nodes]
            requests = sum(phase["requests"] for phase in phases)
            longest = [phase["longest_ms"] for phase in phases]
            errors = [error for phase in phases for error in phase["errors"]]
            keeps_time = host.keeps_time()
            is_in_time = in_time(how, longest, calm["longest_ms"], is_release)
            check(f"{name}, {how} of {len(nodes)} of 3 nodes, one after the other: {requests} requests, {len(errors)} errors, "
                  f"longest {longest} ms; before {calm['longest_ms']} ms", not errors and (is_in_time or not keeps_time), "\n".join(errors[:5]))
    finally:
        load.close()


def upgrade_checks(check, cluster, command, steps):
    """Each of the `steps` names a release and the nodes that are in turn stopped and started with it; in the end all data is read back."""
    load = Load(command)
    try:
        calm = load.settled()
        check("upgrade: clients work", calm["requests"] > 100 and not calm["errors"], str(calm))
        for release, nodes in steps:
            for node in nodes:
                node.command[0] = release
            phases = [restart(check, "upgrade", cluster, load, "SIGTERM", node) for node in nodes]
            errors = [error for phase in phases for error in phase["errors"]]
            requests = sum(phase["requests"] for phase in phases)
            check(f"upgrade, node by node, to {release}: {requests} requests, {len(errors)} errors, longest {[phase['longest_ms'] for phase in phases]} ms",
                  not errors, "\n".join(errors[:5]))
        last = load.last()
        check(f"upgrade: {last['kept']} values are all there", last["kept"] > 100 and not last["errors"], "\n".join(last["errors"][:5]))
    finally:
        load.close()


def restart(check, name, cluster, load, how, node):
    code = end(node, how)
    if how != "SIGKILL":
        check(f"{name}: {how} ends a node with 0", code == 0, str(code))
        # An election would begin only now.
        count = sum(cli(other.port, "INFO").count("role=leader") for other in cluster if other is not node)
        check(f"{name}: the node has handed its groups over", count >= len(cluster), f"{count} groups have a leader")
    time.sleep(CALM_S)
    node.start()
    wait_until_ready(cluster)
    time.sleep(CALM_S)
    return load.phase()
