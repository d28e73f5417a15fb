"""Keeps the chart's pods full under a tight memory limit, through a rolling upgrade."""

import itertools
import secrets
import threading
from concurrent.futures import ThreadPoolExecutor

from connection import Connection
from counters import connect_as_application
from installation import Cluster
from programs import ok
from restarts import assert_no_crashes

LIMIT_MIB = 192
# Each size replaces all of the data, so that the gaps which one leaves are of no use to the next.
VALUE_BYTES = 100_000, 1000, 10_000
REQUEST_BYTES = 100_000


def check_full_cache(storage: str, cluster: Cluster) -> None:
    cluster.install({"storage": {"type": storage}, "memory": {"limit": f"{LIMIT_MIB}Mi", "policy": "allkeys-lru"}})
    cluster.await_members(3)
    application, stopping = connect_as_application(cluster.start_application()[0]), threading.Event()
    for size in VALUE_BYTES:
        replace_data(application, size, stopping)
    assert_full(cluster)
    ok(f"pods of {LIMIT_MIB} MiB have taken {len(VALUE_BYTES)} times as much, without an error")

    def write_on() -> None:
        for size in itertools.takewhile(lambda _: not stopping.is_set(), itertools.cycle(VALUE_BYTES)):
            replace_data(application, size, stopping)

    with ThreadPoolExecutor(1) as thread:
        writes = thread.submit(write_on)
        try:
            cluster.upgrade({"podAnnotations": {"upgrade": "1"}})
        finally:
            stopping.set()
        writes.result()
    cluster.await_members(3)
    assert_full(cluster)
    ok("the full pods were upgraded under load, and none was killed")


def replace_data(application: Connection, size: int, stopping: threading.Event) -> None:
    value = secrets.token_hex(size // 2)
    for _ in range((LIMIT_MIB << 20) // REQUEST_BYTES):
        if stopping.is_set():
            return
        keys = [secrets.token_hex(8) for _ in range(REQUEST_BYTES // size)]
        application.call("MSET", *(word for key in keys for word in (key, value)))


def assert_full(cluster: Cluster) -> None:
    assert_no_crashes(cluster)
    for pod in cluster.pods():
        lines = cluster.connect(pod).call("INFO", "memory").splitlines()
        figures = dict(line.split(":", 1) for line in lines if ":" in line)
        assert int(figures["memory_limit"]) == LIMIT_MIB << 20, figures
        assert int(figures["used_memory"]) > (LIMIT_MIB << 20) // 4, figures
