"""Counters that an application increments through a proxy, and what they saw."""

import ctypes
import os
import threading
import time
import urllib.parse
from collections import Counter as Tally
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from connection import Connection, ReplyError

INTERVAL_SECONDS = 0.05
PAUSE_SECONDS_MAX = 1.0
CLONE_NEWNET = 0x40000000


def process_of(pod: str, variable: str) -> tuple[Path, str]:
    """The /proc folder of the pod's process that has this environment variable, and the variable's value."""
    for process in Path("/proc").glob("[0-9]*"):
        try:
            entries = (process / "environ").read_text(errors="replace").split("\0")
        except OSError:
            continue
        variables = {name: value for name, _, value in (entry.partition("=") for entry in entries)}
        if variables.get("HOSTNAME") == pod and variable in variables:
            return process, variables[variable]
    raise ProcessLookupError(f"no process of {pod} has {variable}")


def connect_as_application(pod: str) -> Connection:
    """Connects to the application's REDIS_URL from the network namespace of its pod."""
    process, text = process_of(pod, "REDIS_URL")
    url = urllib.parse.urlsplit(text)

    def connect() -> Connection:
        with open(process / "ns/net") as namespace:
            if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET) != 0:
                raise OSError(f"setns: {os.strerror(ctypes.get_errno())}")
        return Connection(url.hostname or "", url.port or 6379, url.password or "")

    # `setns` moves only the calling thread, and a socket stays in the namespace in which it was made.
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(connect).result()


class Counters:
    """One counter for each pod, on one connection that must stay open."""

    def __init__(self, pods: list[str]) -> None:
        self.lock, self.stopping = threading.Lock(), threading.Event()
        self.acknowledged = dict.fromkeys(pods, 0)
        # Since the last report.
        self.faults: Tally[str] = Tally()
        self.pause_seconds = 0.0
        self.problems: list[str] = []
        self.threads = [
            threading.Thread(target=self.count, args=(pod, connect_as_application(pod)), daemon=True) for pod in pods
        ]
        for thread in self.threads:
            thread.start()

    def count(self, key: str, connection: Connection) -> None:
        previous = 0
        while not self.stopping.wait(INTERVAL_SECONDS):
            start, fault, is_open = time.monotonic(), "", True
            try:
                value = connection.call("INCR", key)
                if value != previous + 1:
                    fault = f"VIOLATION: {value} after {previous}"
                previous = value
                self.acknowledged[key] += 1
            except OSError as error:
                fault, is_open = str(error), isinstance(error, ReplyError)
            with self.lock:
                self.pause_seconds = max(self.pause_seconds, time.monotonic() - start)
                self.faults.update([fault] if fault else [])
            if not is_open:
                return

    def report(self, step: str) -> None:
        """Prints what the counters have seen since the last report, and notes it if that is a failure."""
        with self.lock:
            faults, pause_seconds = self.faults, self.pause_seconds
            self.faults, self.pause_seconds = Tally(), 0.0
        errors = ", ".join(f"{count} x {fault}" for fault, count in faults.most_common(3)) or "no error"
        line = f"{step}; longest pause {pause_seconds:.2f} s; {errors}"
        if faults or pause_seconds > PAUSE_SECONDS_MAX:
            self.problems.append(line)
        print(f"{'BAD' if line in self.problems else 'ok':<5}{line}", flush=True)

    def finish(self, server: Connection) -> None:
        """Stops counting. Fails if any report was bad, or if a stored value is not the number of replies."""
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        self.report(f"afterwards, with {sum(self.acknowledged.values())} increments in all")
        stored = {key: int(server.call("GET", key)) for key in self.acknowledged}
        assert stored == self.acknowledged, f"stored {stored}, but acknowledged {self.acknowledged}"
        assert not self.problems, "\n".join(self.problems)
