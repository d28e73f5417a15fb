"""How fast slots move, and what their clients notice: three Kvorum nodes beside a Redis Cluster of 3 primaries and 6 replicas.

Rate: a third of the keys, those of one node, moves to the others, by `kvorum cluster move-slots` and by `redis-cli --cluster rebalance`. Pause: the
waits of a client that sets a key of the slot that moves, one request at a time, with 100 MB of other keys in the slot, also while another client overwrites those, and with one value of 300 MB;
each several times. Of each move one SET is parked, told MOVED and done by the new owner; the others share the disk with the copying.
"""
import argparse
import json
import math
import multiprocessing
import os
import random
import shutil
import socket
import statistics
import subprocess
import tempfile
import threading
import time

from systems import AWAKE_HELP, cli, fill, keep_cores_awake, start_kvorum, start_redis_cluster, wait_for

TAG = "{pause}"
# Name, keys, bytes of each value, keys overwritten per second, part of the rounds: of the last the worst case is wanted, no p99.
SLOT_CONTENTS = [("100 MB of 10 KB", 10_000, 10_000, 0, 1), ("100 MB of 200 B", 500_000, 200, 0, 1), ("that, 20,000 SET/s", 500_000, 200, 20_000, 1),
                 ("one of 300 MB", 1, 300_000_000, 0, 0.1)]
OVERWRITE_PIPELINE = 50
FILL_PIPELINE = 500


def status(binary, port):
    told = subprocess.run([binary, "cluster", "status", "--json", "--node", f"127.0.0.1:{port}"], capture_output=True, text=True)
    return json.loads(told.stdout)


def move(binary, port, slots, to):
    """Seconds until the last slot is at its new group, and cleaned up."""
    began = time.monotonic()
    subprocess.run([binary, "cluster", "move-slots", "--slots", slots, "--to", str(to), "--node", f"127.0.0.1:{port}"],
                   check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    wait_for(lambda: not status(binary, port)["moves"], "the moves' end", 600)
    return time.monotonic() - began


def tell_rate(name, keys, megabytes, seconds):
    print(f"{name:24} {keys:9} keys {megabytes:8.0f} MB in {seconds:7.1f} s: {keys / seconds:9.0f} keys/s {megabytes / seconds:7.1f} MB/s", flush=True)


def rate_of_kvorum(options, directory):
    for rate in options.rates.split(","):
        os.makedirs(place := os.path.join(directory, f"kvorum-{rate}"))
        system = start_kvorum(options.kvorum, place, options.port, ["--groups", "3", "--move-rate-max", rate])
        try:
            fill(system, options.keys, key_bytes=16, value_bytes=options.size)
            group = next(group for group in status(options.kvorum, options.port)["groups"] if group["id"] == 1)
            slots = ",".join(f"{first}-{last}" for first, last in group["slot_ranges"])
            seconds = move(options.kvorum, options.port, slots, 2)
            tell_rate(f"kvorum, at most {rate}/s", group["keys"], group["keys"] * (16 + options.size) / 1e6, seconds)
        finally:
            system.stop()


def rate_of_redis(options, directory):
    system = start_redis_cluster("redis 3x(1+2)", directory, options.port, 2)
    try:
        fill(system, options.keys, key_bytes=16, value_bytes=options.size)
        keys = int(cli(options.port, "dbsize"))
        node = cli(options.port, "cluster", "myid").strip()
        began = time.monotonic()
        subprocess.run(["redis-cli", "--cluster", "rebalance", f"127.0.0.1:{options.port}", "--cluster-weight", f"{node}=0", "--cluster-pipeline", "100"],
                       check=True, stdout=subprocess.DEVNULL)
        tell_rate("redis 3x(1+2)", keys, keys * (16 + options.size) / 1e6, time.monotonic() - began)
    finally:
        system.stop()


class Setter(threading.Thread):
    """Sets one key again and again, following MOVED; keeps how long each took."""

    def __init__(self, port):
        super().__init__(daemon=True)
        self.port, self.sockets, self.waits, self.stopped = port, {}, [], False
        # Those that met a freeze: until they were sent on, and until the new owner had written them.
        self.parked, self.redirected = [], []

    def request(self, port, bytes_):
        if port not in self.sockets:
            self.sockets[port] = socket.create_connection(("127.0.0.1", port))
        self.sockets[port].sendall(bytes_)
        reply = b""
        while not reply.endswith(b"\r\n"):
            reply += self.sockets[port].recv(4096)
        return reply

    def run(self):
        number = 0
        while not self.stopped:
            number += 1
            began, asked = time.monotonic(), self.port
            while (reply := self.request(self.port, b"SET %s:small %d\r\n" % (TAG.encode(), number))) != b"+OK\r\n":
                assert reply.startswith(b"-MOVED "), reply
                self.port, sent_on = int(reply.rsplit(b":", 1)[1]), time.monotonic()
            self.waits.append(waited := (time.monotonic() - began) * 1000)
            if self.port != asked:
                self.parked.append((sent_on - began) * 1000)
                self.redirected.append(waited)
            time.sleep(0.0005)


def set_keys(client, replies, numbers, value):
    keys = [f"{TAG}:{number}".encode() for number in numbers]
    client.sendall(b"".join(b"*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n" % (len(key), key, len(value), value) for key in keys))
    return [replies.readline() for _ in keys]


def fill_slot(port, count, size):
    """On the node that serves it."""
    value = os.urandom(size)
    with socket.create_connection(("127.0.0.1", port)) as client, client.makefile("rb") as replies:
        for first in range(0, count, FILL_PIPELINE):
            assert set(set_keys(client, replies, range(first, min(count, first + FILL_PIPELINE)), value)) == {b"+OK\r\n"}


def overwrite(port, count, size, rate, done):
    """For ever, following MOVED. In a process of its own: a thread would be waited for by the one that measures."""
    began = time.monotonic()
    while True:
        with socket.create_connection(("127.0.0.1", port)) as client, client.makefile("rb") as replies:
            while (last := set_keys(client, replies, random.sample(range(count), OVERWRITE_PIPELINE), os.urandom(size))[-1]) == b"+OK\r\n":
                done.value += OVERWRITE_PIPELINE
                time.sleep(max(0, began + done.value / rate - time.monotonic()))
        port = int(last.rsplit(b":", 1)[1])


def spread(waits):
    waits = sorted(waits)
    return f"median {statistics.median(waits):.1f}, p99 {waits[math.ceil(len(waits) * 0.99) - 1]:.1f}, worst {waits[-1]:.1f} of {len(waits)}"


def pauses(options, directory):
    for number, (name, count, size, rate, part) in enumerate(SLOT_CONTENTS):
        os.makedirs(place := os.path.join(directory, str(number)))
        system = start_kvorum(options.kvorum, place, options.port, ["--groups", "3", "--move-rate-max", options.rates.split(",")[0]])
        try:
            pause(options, name, count, size, rate, math.ceil(options.rounds * part))
        finally:
            system.stop()


def pause(options, name, count, size, rate, rounds):
    slot = cli(options.port, "cluster", "hashslot", TAG).split()[1]
    move(options.kvorum, options.port, slot, 1)
    setter = Setter(options.port)
    setter.start()
    wait_for(lambda: setter.waits, "the first SET")
    fill_slot(setter.port, count, size)
    time.sleep(2)
    done, began = multiprocessing.Value("q"), time.monotonic()
    writer = multiprocessing.Process(target=overwrite, args=(setter.port, count, size, rate, done), daemon=True)
    if rate:
        writer.start()
    setter.waits, setter.parked, setter.redirected = [], [], []
    seconds = [move(options.kvorum, options.port, slot, round_ % 2 + 2) for round_ in range(rounds)]
    setter.stopped = True
    setter.join()
    if rate:
        writer.terminate()
        name += f" (were {done.value / (time.monotonic() - began):.0f})"
    print(f"{name:18} a move takes {statistics.median(seconds):.1f} s; ms, parked SETs until MOVED: {spread(setter.parked)}; "
          f"until OK: {spread(setter.redirected)}; all SETs: {spread(setter.waits)}", flush=True)


PARTS = {"pause": pauses, "rate": rate_of_kvorum, "redis": rate_of_redis}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kvorum", required=True)
    parser.add_argument("--only", choices=PARTS)
    parser.add_argument("--keys", type=int, default=2_000_000)
    parser.add_argument("--size", type=int, default=64)
    parser.add_argument("--rates", default="64mb,1024gb", help="values of --move-rate-max; pauses are of the first")
    parser.add_argument("--rounds", type=int, default=100, help="moves whose pause is looked at")
    parser.add_argument("--port", type=int, default=17000)
    parser.add_argument("--awake", action="store_true", help=AWAKE_HELP)
    options = parser.parse_args()
    if options.awake:
        keep_cores_awake()
    options.kvorum = os.path.abspath(options.kvorum)
    for part in [PARTS[options.only]] if options.only else PARTS.values():
        directory = tempfile.mkdtemp(prefix="kvorum-moves-")
        try:
            part(options, directory)
        finally:
            shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    main()
