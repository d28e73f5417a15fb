"""Three nodes that are stopped, started and killed in turn, while twenty clients of a cluster library go on."""
import json
import os
import signal
import subprocess
import threading
import time
import urllib.request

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


class Cluster:
    def __init__(self, kvorum, base, directory):
        self.kvorum, self.directory = kvorum, directory
        self.ports = [base, base + 1, base + 2]
        self.nodes = {}
        for port in self.ports:
            self.start(port)
        self.wait_ready()

    def start(self, port):
        peers = ",".join(f"127.0.0.1:{port}" for port in self.ports)
        data = os.path.join(self.directory, f"node-{port}")
        log = open(data + ".log", "a")
        self.nodes[port] = subprocess.Popen([self.kvorum, "server", "--port", str(port), "--data-dir", data, "--initial-cluster", peers],
                                            stdout=log, stderr=subprocess.STDOUT)

    def wait_ready(self):
        deadline = time.monotonic() + READY_S
        while not all(self.is_ready(port) for port in self.ports):
            if time.monotonic() > deadline:
                raise TimeoutError(f"the nodes of {self.directory} did not become ready")
            time.sleep(0.1)

    def is_ready(self, port):
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{port + 1000}/readyz", timeout=READY_S) as answer:
                return answer.status == 200
        except OSError:  # among them what it answers while it is not ready
            return False

    def end(self, port, how):
        node = self.nodes.pop(port)
        if how == "SHUTDOWN":
            subprocess.run(["redis-cli", "-p", str(port), "SHUTDOWN"], capture_output=True)
        else:
            node.send_signal(signal.SIGTERM if how == "SIGTERM" else signal.SIGKILL)
        return node.wait(30)

    def led_group_count(self):
        infos = [subprocess.run(["redis-cli", "-p", str(port), "INFO"], capture_output=True, text=True).stdout for port in self.nodes]
        return sum(info.count("role=leader") for info in infos)

    def close(self):
        for node in self.nodes.values():
            node.kill()
            node.wait()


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
        for how, ports in faults:
            host = Host()
            phases = [restart(check, name, cluster, load, how, port) for port in ports]
            requests = sum(phase["requests"] for phase in phases)
            longest = [phase["longest_ms"] for phase in phases]
            errors = [error for phase in phases for error in phase["errors"]]
            keeps_time = host.keeps_time()
            is_in_time = in_time(how, longest, calm["longest_ms"], is_release)
            check(f"{name}, {how} of {len(ports)} of 3 nodes, one after the other: {requests} requests, {len(errors)} errors, "
                  f"longest {longest} ms; before {calm['longest_ms']} ms", not errors and (is_in_time or not keeps_time), "\n".join(errors[:5]))
    finally:
        load.close()


def upgrade_checks(check, cluster, command, steps):
    """Each of the `steps` names a release and the nodes that are in turn stopped and started with it; in the end all data is read back."""
    load = Load(command)
    try:
        calm = load.settled()
        check("upgrade: clients work", calm["requests"] > 100 and not calm["errors"], str(calm))
        for release, ports in steps:
            cluster.kvorum = release
            phases = [restart(check, "upgrade", cluster, load, "SIGTERM", port) for port in ports]
            errors = [error for phase in phases for error in phase["errors"]]
            requests = sum(phase["requests"] for phase in phases)
            check(f"upgrade, node by node, to {release}: {requests} requests, {len(errors)} errors, longest {[phase['longest_ms'] for phase in phases]} ms",
                  not errors, "\n".join(errors[:5]))
        last = load.last()
        check(f"upgrade: {last['kept']} values are all there", last["kept"] > 100 and not last["errors"], "\n".join(last["errors"][:5]))
    finally:
        load.close()


def restart(check, name, cluster, load, how, port):
    code = cluster.end(port, how)
    if how != "SIGKILL":
        check(f"{name}: {how} ends a node with 0", code == 0, str(code))
        # An election would begin only now.
        count = cluster.led_group_count()
        check(f"{name}: the node has handed its groups over", count >= len(cluster.ports), f"{count} groups have a leader")
    time.sleep(CALM_S)
    cluster.start(port)
    cluster.wait_ready()
    time.sleep(CALM_S)
    return load.phase()
