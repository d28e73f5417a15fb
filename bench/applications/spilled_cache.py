"""Three nodes in cgroups of 256 MiB hold five times that under Django's cache, through faults.

It fails if a node ends, a key is evicted, a worker stalls or a value is wrong. It needs PYTHONPATH=bench.
"""

import json
import random
import shutil
import subprocess
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from django.core.cache.backends.redis import RedisCache
from harness.cgroups import Cgroup
from harness.client import LOOPBACK, ask, cli, connect, exchange, info
from harness.nodes import HTTP_PORT_OFFSET, MB, Node, launcher, wait_on
from harness.options import make_parser
from redis.exceptions import RedisError

LIMIT_BYTES = 256 * MB
# The sizes of the pages, in turn.
SIZES = [600, 2000, 4000, 9000, 30_000, 80_000] * 15 + [200_000, 900_000]
KEY_COUNT = 5 * LIMIT_BYTES * len(SIZES) // sum(SIZES)
NOISE = random.randbytes(2 * MB)
STEP_SECONDS_MAX = 900


class Site:
    """A web site that keeps all its pages in the cache."""

    def __init__(self, nodes: list[Node]) -> None:
        self.caches = [RedisCache(f"redis://{LOOPBACK}:{node.port}", {"TIMEOUT": 86_400}) for node in nodes]
        self.versions, self.request_count, self.stopped = [0] * KEY_COUNT, 0, threading.Event()

    def page(self, key: int) -> bytes:
        start = (key + 7 * self.versions[key]) % MB
        return NOISE[start : start + SIZES[key % len(SIZES)]]

    def call(self, method: str, *arguments: object) -> object:
        """Tries other nodes until one answers."""
        while True:
            try:
                return getattr(random.choice(self.caches), method)(*arguments)
            except RedisError as error:
                if "memory" in str(error) or self.stopped.wait(0.05):
                    raise

    def store(self, key: int) -> None:
        self.call("set", key, self.page(key))

    def check(self, keys: range) -> None:
        assert self.call("get_many", keys) == {key: self.page(key) for key in keys}, f"wrong pages in {keys}"

    def browse(self) -> None:
        while not self.stopped.is_set():
            key = random.randrange(KEY_COUNT // random.choice([1, 50]))
            assert self.call("get", key) == self.page(key), f"page {key} is wrong"
            if (draw := random.random()) < 0.1:
                self.versions[key] += 1
                self.store(key)
            elif draw < 0.15:
                assert self.call("touch", key)
            self.request_count += 1


def restart(nodes: list[Node], is_wiped: bool = False) -> None:
    for node in nodes:
        node.kill()
    time.sleep(3)
    for node in nodes:
        if is_wiped:
            shutil.rmtree(node.place)
        node.start()


def move_slots(nodes: list[Node]) -> None:
    for key in range(24):
        slot, group = cli(nodes[0].port, "cluster", "hashslot", str(key)).split()[1:4:2]
        ask(nodes[0].port, f"CLUSTER KVORUM MOVE {slot} {int(group) % 3 + 1}")
        wait_on(nodes, lambda: not json.loads(ask(nodes[0].port, "CLUSTER KVORUM STATUS"))["moves"], "move a slot")


def is_whole(node: Node) -> bool:
    """The node has all keys, and the cluster can spare another node."""
    with connect(node.port + HTTP_PORT_OFFSET) as connection:
        is_ready = b" 200 " in exchange(connection, b"GET /readyz/node HTTP/1.0\r\n\r\n", 1)
    return is_ready and sum(node.groups("keys")) == KEY_COUNT


def main() -> None:
    parser = make_parser(__doc__, port=19500)
    parser.add_argument("--storage", choices=["disk", "memory"], default="disk")
    options = parser.parse_args()
    flags = ["--cluster-enabled", "no", "--groups", "3", "--storage", options.storage]
    flags += ["--spill-max", "4gb", "--maxmemory-policy", "allkeys-lru"]
    with ThreadPoolExecutor(8) as pool, launcher() as launch:
        hosts = [(LOOPBACK, Cgroup(launch.stack, LIMIT_BYTES).enter) for _ in range(3)]
        nodes = launch.kvorum(options.kvorum, options.port, 3, flags, hosts)
        site = Site(nodes)
        launch.stack.callback(site.stopped.set)

        def step(name: str, action: Callable[[], object]) -> None:
            began, count, running = time.monotonic(), site.request_count, pool.submit(action)
            wait_on([] if "restart" in name else nodes, running.done, name, STEP_SECONDS_MAX)
            running.result()
            wait_on(nodes, lambda: all(map(is_whole, nodes)), "hold all keys", STEP_SECONDS_MAX)
            figures = [info(node.port) for node in nodes]
            assert all(own["evicted_keys"] == own["spill_stalls"] == "0" for own in figures), figures
            peak = max(node.peak() for node in nodes) // MB
            print(f"{name}: {time.monotonic() - began:.0f} s, {site.request_count - count} reads, {peak} MiB charged")

        step("fill", lambda: list(pool.map(site.store, range(KEY_COUNT))))
        browsing = pool.submit(site.browse)
        leader = next(node for node in nodes if "role=leader" in cli(node.port, "info"))
        step("restart a killed leader", lambda: restart([leader]))
        step("restart a wiped node", lambda: restart([nodes[nodes.index(leader) - 1]], is_wiped=True))
        step("move slots", lambda: move_slots(nodes))
        backup = [options.kvorum, "backup", f"{launch.directory}/backup.rdb", "--node", f"{LOOPBACK}:{options.port}"]
        step("back up", lambda: subprocess.run(backup, check=True))
        if options.storage == "disk":
            step("restart all", lambda: restart(nodes))
        site.stopped.set()
        browsing.result()
        site.stopped.clear()
        batches = [range(first, min(first + 50, KEY_COUNT)) for first in range(0, KEY_COUNT, 50)]
        step("read all", lambda: list(pool.map(site.check, batches)))


if __name__ == "__main__":
    main()
