"""What clients notice while a cluster grows, shrinks and has a node replaced: 3 nodes to 5, to 4, to 3, and one for another, under full load.

The load is redis-benchmark's SETs, or bench/load's SETs and GETs, as fast as it goes; beside it checking clients count up keys of their own, one request at a time, and compare every value as they overwrite it, and in the end.
Keys that nobody touches in between are compared as well, and each is to be answered by one node. For each step: how long it took until groups, replicas and slots were where they should be, within a tenth, and the slots of a group against its share; throughput in
windows of two seconds against before, longest wait of a checking client. In the end the cluster is asked what is still to be moved: a group's share is of slots,
bytes and requests, and what is off by more than a tenth is evened out after a minute. The slots of each group then, against its share, are the last line's.

A shared host may be half as fast in one minute as in the next: `host took` is the part of the processors' time that it kept from this machine in the lowest window. With --control a second cluster stays as the first was before, under the same load, and the two have the
machine in turns of 50 ms: each window is then held against the control's of the same moment. Waits include those turns, and the scheduler's rests are half as long to its clients.
"""
import argparse
import collections
import concurrent.futures
import contextlib
import hashlib
import json
import os
import re
import shutil
import signal
import socket
import statistics
import subprocess
import tempfile
import threading
import time

from systems import AWAKE_HELP, cli, fill, keep_cores_awake, run_load, start_kvorum, start_process, wait_for

WINDOW_S = 2
REST_S = 5
# Long enough for each group to have written a snapshot, and for a shared host to have been both fast and slow.
BEFORE_S = 40
THROUGHPUT_PART_MIN = 0.5
# Far below an election timeout, and the time in which a host changes its speed.
TURN_S = 0.05
LOOK_S = 0.5
# A node that stops answers for a second at least.
COUNT_S = 1
PRIMARIES_LOOK_S = 0.2
EVEN_S_MAX = 400
CHECKERS = 4
CHECKER_KEYS = 500
KEPT_KEYS = 200_000
KEPT_PIPELINE = 1000
SLOTS = 1024
PORTS = 6
# Of redis-benchmark. That of Redis 7.0 uses few hash tags, so its load is on a few hot slots; that of Redis 8 uses one of each key slot.
KEYS_PER_TAG = 10


class Cluster:
    def __init__(self, options, directory, port):
        self.options, self.directory, self.port = options, directory, port
        self.system = start_kvorum(options.kvorum, directory, port, [])
        # The one that stays to the end.
        self.system.port = port + 1
        self.checkers = [Checker(number, self.system.port) for number in range(CHECKERS)]
        # For how long it has stood still, and since when it does now.
        self.paused = (0, None)

    def clock(self):
        """Seconds, of which none pass while it stands still."""
        seconds, since = self.paused
        return (since or time.monotonic()) - seconds

    def pause(self):
        for process in self.system.processes:
            process.send_signal(signal.SIGSTOP)
        self.paused = (self.paused[0], time.monotonic())

    def resume(self):
        self.paused = (time.monotonic() - self.clock(), None)
        for process in self.system.processes:
            process.send_signal(signal.SIGCONT)

    def join(self, number):
        port, name = self.port + number, os.path.join(self.directory, f"joined-{number}")
        with open(name + ".log", "a") as log:
            command = [self.options.kvorum, "server", "--port", str(port), "--data-dir", name, "--join", f"127.0.0.1:{self.system.port}"]
            self.system.processes.append(start_process(command, log))

    def operate(self, *words):
        command = [self.options.kvorum, "cluster", *words, "--node", f"127.0.0.1:{self.system.port}"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=EVEN_S_MAX)
        if done.returncode:
            raise RuntimeError(f"{' '.join(words)}: {done.stderr}")
        return done.stdout

    def address(self, number):
        return f"127.0.0.1:{self.port + number}"

    def status(self):
        """Without a process of its own, which would start on the cores that are measured."""
        [[status]] = ask_each_node([self.system.port], [(b"CLUSTER", b"KVORUM", b"STATUS")])
        return json.loads(status)

    def primaries(self):
        """How many nodes serve slots."""
        [[info]] = ask_each_node([self.system.port], [(b"CLUSTER", b"INFO")])
        return int(re.search(rb"cluster_size:(\d+)", info)[1])

    def sets_done(self):
        """By each node that runs."""
        done = {}
        for port in range(self.port, self.port + PORTS):
            with contextlib.suppress(OSError):
                [[info]] = ask_each_node([port], [(b"INFO", b"commandstats")])
                if calls := re.search(rb"cmdstat_set:calls=(\d+)", info):
                    done[port] = int(calls[1])
        return done

    def is_even(self, nodes):
        time.sleep(LOOK_S)
        status = self.status()
        groups = [group for group in status["groups"] if group["id"] != 0]
        replicas = {}
        for replica in (replica for group in groups for replica in group["replicas"]):
            replicas[replica["node"]] = replicas.get(replica["node"], 0) + 1
        self.shares = [group["slot_count"] * nodes / SLOTS for group in groups]
        done = len(status["nodes"]) == len(groups) == nodes and not status["moves"]
        return (done and max(self.shares) <= 1.1 and min(self.shares) >= 0.9
                and max(replicas.values()) - min(replicas.values()) <= 1)


class Checker(threading.Thread):
    """Counts up its own keys by SET, follows MOVED, and finds in each what was acknowledged before."""

    def __init__(self, number, port):
        super().__init__()
        self.number, self.port, self.first, self.sockets = number, port, port, {}
        self.values, self.errors, self.closed, self.longest_s, self.stopped = {}, [], 0, 0, False

    def connection(self, port):
        if port not in self.sockets:
            connected = socket.create_connection(("127.0.0.1", port), 60)
            self.sockets[port] = (connected, connected.makefile("rb"))
        return self.sockets[port]

    def request(self, *words):
        encoded = b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)
        for _ in range(32):
            try:
                connected, replies = self.connection(self.port)
                connected.sendall(b"*%d\r\n" % len(words) + encoded)
                line = replies.readline()
            except OSError:
                line = b""
            if not line:
                # A node that has left; the others know. A SET that it had done would find its own value, which is an error.
                self.closed += 1
                self.sockets.pop(self.port, None)
                self.port = self.first
            elif line.startswith(b"-MOVED"):
                self.port = int(line.rsplit(b":", 1)[1])
            elif line.startswith(b"$") and line != b"$-1\r\n":
                return replies.read(int(line[1:]) + 2)[:-2]
            else:
                return line.strip()
        return b"-too many redirections"

    def run(self):
        value = 0
        while not self.stopped:
            value += 1
            key, text = b"check:%d:%d" % (self.number, value % CHECKER_KEYS), b"%d" % value
            began = time.monotonic()
            reply = self.request(b"SET", key, text, b"GET")
            self.longest_s = max(self.longest_s, time.monotonic() - began)
            if reply == self.values.get(key, b"$-1"):
                self.values[key] = text
            else:
                self.errors.append(reply)
            time.sleep(0.001)

    def wrong(self):
        return [key for key, value in self.values.items() if self.request(b"GET", key) != value]


def kept(number):
    key = b"kept:%d" % number
    return key, hashlib.sha256(key).hexdigest().encode()


def ask_each_node(ports, requests):
    """For each request the replies of the nodes that did not answer MOVED: of its key's owner alone."""
    answers = [[] for _ in requests]
    for port in ports:
        with socket.create_connection(("127.0.0.1", port), 60) as connection, connection.makefile("rb") as replies:
            for first in range(0, len(requests), KEPT_PIPELINE):
                part = requests[first:first + KEPT_PIPELINE]
                connection.sendall(b"".join(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words) for words in part))
                for number in range(first, first + len(part)):
                    line = replies.readline().strip()
                    if line.startswith(b"$") and line != b"$-1":
                        line = replies.read(int(line[1:]) + 2)[:-2]
                    if not line.startswith(b"-MOVED"):
                        answers[number].append(line)
    return answers


def write_kept(ports):
    answers = ask_each_node(ports, [(b"SET", *kept(number)) for number in range(KEPT_KEYS)])
    if any(answer != [b"+OK"] for answer in answers):
        raise RuntimeError("not every key was taken by one node")


def count_wrong_kept(ports):
    answers = ask_each_node(ports, [(b"GET", kept(number)[0]) for number in range(KEPT_KEYS)])
    return sum(answer != [kept(number)[1]] for number, answer in enumerate(answers))


def host_ticks():
    """Those that the host of a virtual machine took, and all; see proc_stat(5)."""
    with open("/proc/stat") as stat:
        ticks = [int(word) for word in stat.readline().split()[1:9]]
    return ticks[-1], sum(ticks)


class Turns(threading.Thread):
    """Lets one cluster run at a time. The clients of the other wait for it."""

    def __init__(self, running, waiting):
        super().__init__()
        self.running, self.waiting, self.stopped = running, waiting, False

    def run(self):
        while not self.stopped:
            self.running.pause()
            self.waiting.resume()
            self.running, self.waiting = self.waiting, self.running
            time.sleep(TURN_S)
        self.waiting.resume()


class Load(threading.Thread):
    """One window after the other, of all clusters at once, each noted under the step in which it began."""

    def __init__(self, options, clusters):
        super().__init__()
        self.options, self.clusters, self.step, self.windows, self.stopped = options, clusters, "before", [], False
        self.seconds = WINDOW_S * len(clusters)
        self.endings = collections.Counter()

    def run(self):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            while not self.stopped:
                step, began = self.step, time.gmtime()
                self.windows.append((step, done := list(pool.map(self.window, self.clusters))))
                if self.options.verbose:
                    rates = " of ".join(f"{window['rate']:8.0f}" for window in done)
                    print(f"{time.strftime('%T', began)} {step:20} {rates} requests/s, the host took {done[0]['taken']:.0%}", flush=True)

    def window(self, cluster):
        began, ticks = cluster.clock(), host_ticks()
        done = self.of_redis_benchmark(cluster) if self.options.tool == "redis-benchmark" else self.of_load(cluster)
        taken, passed = (now - then for now, then in zip(host_ticks(), ticks))
        return {**done, "rate": done["requests"] / (cluster.clock() - began), "taken": taken / passed}

    def of_load(self, cluster):
        flags = {"seconds": self.seconds, "clients": 50, "pipeline": self.options.pipeline, "sets": 1, "gets": 1, "keys": self.options.keys, "value_bytes": 64}
        return json.loads(run_load(cluster.system, flags).stdout)

    def of_redis_benchmark(self, cluster):
        """It takes MOVED for a request done, so the nodes count. It cannot follow a change of primaries, and is started again then: when one comes that it did
        not know it ends; of one that has no slots left it keeps the last, and its only thread does little but fetch the map for each MOVED until that node ends, and it too."""
        command = ["stdbuf", "-oL", "redis-benchmark", "--cluster", "-p", str(cluster.system.port), "-t", "set", "-d", "64", "-r", str(KEYS_PER_TAG),
                   "-P", str(self.options.pipeline), "-n", "100000000", "--csv"]
        end, before, done, failed = time.monotonic() + self.seconds, cluster.sets_done(), {}, 0
        while time.monotonic() < end:
            primaries, counted = cluster.primaries(), 0
            with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
                while process.poll() is None and (left := end - time.monotonic()) > 0:
                    if time.monotonic() - counted >= COUNT_S - PRIMARIES_LOOK_S:
                        # Of a node that leaves, nobody could ask at the end of the window.
                        done.update(cluster.sets_done())
                        counted = time.monotonic()
                    if not self.options.keep_stale and cluster.primaries() < primaries:
                        self.endings["a node has ceased to serve slots"] += 1
                        break
                    with contextlib.suppress(subprocess.TimeoutExpired):
                        process.communicate(timeout=min(left, PRIMARIES_LOOK_S))
                has_ended = process.poll() is not None
                process.kill()
                output, _ = process.communicate()
            if has_ended:
                self.endings[re.sub(r"[0-9a-f]{40}", "...", output.decode().strip().rsplit("\n", 1)[-1])] += 1
            failed += sum(b"Error from server" in line and b"MOVED" not in line for line in output.split(b"\n")[:-1])
        done.update(cluster.sets_done())
        requests = sum(count - before.get(port, 0) for port, count in done.items())
        return {"requests": requests, "failed": failed, "missing": 0}


def run_step(cluster, load, name, change, nodes):
    for checker in cluster.checkers:
        checker.longest_s = 0
    load.step, began = name, time.monotonic()
    change()
    try:
        wait_for(lambda: cluster.is_even(nodes), name, EVEN_S_MAX)
    except SystemExit:
        print(cluster.operate("status"), cluster.operate("events"))
        raise
    seconds, longest_s = time.monotonic() - began, max(checker.longest_s for checker in cluster.checkers)
    load.step = "after " + name
    time.sleep(REST_S * len(load.clusters))
    return name, seconds, longest_s, cluster.shares


def tell(load, steps):
    """Whether no window fell too low."""
    before = statistics.median(window["rate"] for step, [window, *_] in load.windows if step == "before")
    windows = collections.defaultdict(list)
    for step, [window, *control] in load.windows:
        windows[step].append({**window, "part": window["rate"] / (control[0]["rate"] if control else before)})

    def rates(own, after):
        lowest = min(own + after, key=lambda window: window["part"])
        return f"{statistics.median(window['rate'] for window in own or after):19.0f} {lowest['rate']:9.0f} {lowest['part']:9.2f}x {lowest['taken']:10.0%}"

    print(f"{'':14} {'seconds':>8} {'requests/s: median':>19} {'lowest':>9} {'of control' if load.options.control else 'of before':>10} {'host took':>10} "
          f"{'longest wait':>13} {'slots of share':>15} {'afterwards':>11}")
    print(f"{'before':14} {'':8} {rates(windows['before'], [])}")
    for name, seconds, longest_s, shares in steps:
        # Leaders and the last slots move a moment later.
        after = windows["after " + name]
        print(f"{name:14} {seconds:8.1f} {rates(windows[name], after)} {longest_s * 1000:10.0f} ms {min(shares):9.2f}..{max(shares):.2f} "
              f"{statistics.median(window['part'] for window in after):10.2f}x")
    if load.options.control:
        controls = [control["rate"] for _, [_, control] in load.windows]
        print(f"the control had {min(controls):.0f} to {max(controls):.0f} requests/s, in the median {statistics.median(controls):.0f}")
    return all(window["part"] >= THROUGHPUT_PART_MIN for step, some in windows.items() if step != "before" for window in some)


def run(options, directory):
    clusters = [Cluster(options, directory, options.port + number * PORTS) for number in range(1 + options.control)]
    cluster, checkers, load = clusters[0], clusters[0].checkers, Load(options, clusters)
    threads = [load, *(checker for each in clusters for checker in each.checkers), *([Turns(*clusters)] if options.control else [])]
    try:
        for each in clusters:
            fill(each.system, options.keys, key_bytes=16, value_bytes=64)
            write_kept([each.port + number for number in (0, 1, 2)])
        for thread in threads:
            thread.start()
        time.sleep(BEFORE_S * len(clusters))
        changes = [
            ("3 to 5 nodes", lambda: [cluster.join(3), cluster.join(4)], 5),
            ("5 to 4 nodes", lambda: cluster.operate("remove-node", cluster.address(4)), 4),
            ("4 to 3 nodes", lambda: cluster.operate("remove-node", cluster.address(0)), 3),
            ("one replaced", lambda: replace(cluster), 3),
        ]
        steps = [run_step(cluster, load, *change) for change in changes]
        began = time.monotonic()
        wait_for(lambda: "Nothing is to be moved" in cluster.operate("rebalance", "--dry-run"), "evening out", EVEN_S_MAX)
        cluster.is_even(3)
        evened = (f"rebalance --dry-run: nothing is to be moved {time.monotonic() - began:.0f} s after the last step; "
                  f"slots of share {' '.join(f'{share:.2f}' for share in cluster.shares)}")
        stop(threads)
        kept_up = tell(load, steps)
        print(evened)
        # The control's too: one that is sick would flatter the other.
        failed = sum(window["failed"] for _, windows in load.windows for window in windows)
        missing = sum(window["missing"] for _, windows in load.windows for window in windows)
        errors = [error for each in clusters for checker in each.checkers for error in checker.errors]
        wrong = [key for checker in checkers for key in checker.wrong()]
        written = sum(len(checker.values) for checker in checkers)
        left = [options.port + number for number in (1, 3, 5)]
        wrong_kept = count_wrong_kept(left)
        # Which of its keys redis-benchmark has set is not known; each is to be there once.
        drawn = {key for port in left for key in cli(port, "keys", "key:{*").split()}
        keys, expected = sum(int(cli(port, "dbsize")) for port in left), options.keys + KEPT_KEYS + written + len(drawn)
        for why, count in load.endings.items():
            print(f"redis-benchmark was started again {count} times after: {why}")
        print(f"load: {failed} errors, {missing} keys not found; checking clients: {len(errors)} errors {errors[:3]}, {sum(checker.closed for checker in checkers)} connections lost, {len(wrong)} of {written} values wrong; "
              f"untouched keys: {wrong_kept} of {KEPT_KEYS} wrong, missing or with two owners; keys after: {keys} of {expected}")
        print(cluster.operate("status"))
        print(cluster.operate("events"))
        return kept_up and not (failed or missing or errors or wrong or wrong_kept) and keys == expected
    finally:
        stop(threads)
        for each in clusters:
            each.system.stop()


def stop(threads):
    """In their order: the last window of the load is as the others were."""
    for thread in filter(threading.Thread.is_alive, threads):
        thread.stopped = True
        thread.join()


def replace(cluster):
    cluster.join(5)
    wait_for(lambda: len(cluster.status()["nodes"]) == 4, "a fourth node's joining")
    cluster.operate("replace-node", cluster.address(2), cluster.address(5))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kvorum", default="target/dist/kvorum", help="the binary (target/dist/kvorum)")
    parser.add_argument("--port", type=int, default=16000, help="first of nine ports (16000)")
    parser.add_argument("--keys", type=int, default=1_000_000, help="keys to begin with (1000000)")
    parser.add_argument("--tool", choices=["redis-benchmark", "load"], default="redis-benchmark", help="what makes the load (redis-benchmark)")
    parser.add_argument("--pipeline", type=int, default=16, help="requests under way for each of 50 clients (16)")
    parser.add_argument("--control", action="store_true", help="compare with a cluster that stays as it was, in turns with it")
    parser.add_argument("--keep-stale", action="store_true", help="let redis-benchmark go on asking a node that has no slots left, to the end of the window")
    parser.add_argument("--verbose", action="store_true", help="print each window")
    parser.add_argument("--awake", action="store_true", help=AWAKE_HELP)
    options = parser.parse_args()
    if options.awake:
        keep_cores_awake()
    options.kvorum = os.path.abspath(options.kvorum)
    directory = tempfile.mkdtemp(prefix="kvorum-membership-")
    try:
        raise SystemExit(0 if run(options, directory) else 1)
    finally:
        shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    main()
