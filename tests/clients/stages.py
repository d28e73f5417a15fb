"""What the redis-py programs that failover.py drives have in common."""

import random
import sys
import threading
import time

from redis import exceptions

DEADLINE_SECONDS = 60
# What a failover may cost an application. Any other error fails the program.
OUTAGES = (
    exceptions.ConnectionError,
    exceptions.TimeoutError,
    exceptions.ClusterDownError,
    exceptions.MovedError,
    exceptions.TryAgainError,
)


class NotYet(Exception):
    """An attempt did not see what it waits for, and another may."""


def eventually(attempt, *arguments):
    """Repeats `attempt` while it raises NotYet or meets an outage. A failed assertion is final."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while True:
        try:
            return attempt(*arguments)
        except (NotYet, *OUTAGES):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.05)


def wait_until(condition, what):
    def attempt():
        if not condition():
            raise NotYet(what)

    eventually(attempt)


class Worker(threading.Thread):
    """Calls `step` again and again, and keeps its results other than None."""

    def __init__(self, step):
        super().__init__(name=step.__name__, daemon=True)
        self.step, self.results, self.outages, self.is_stopped = step, [], 0, False
        self.start()

    def run(self):
        while not self.is_stopped:
            try:
                if (result := self.step()) is not None:
                    self.results.append(result)
            except OUTAGES:
                self.outages += 1
            time.sleep(random.uniform(0, 0.05))
        self.step = None

    def wait_for_more(self, count=3):
        wanted = len(self.results) + count
        wait_until(lambda: len(self.results) >= wanted or not self.is_alive(), f"{self.name} makes no progress")
        assert self.is_alive(), f"{self.name} failed"

    def stop(self):
        self.is_stopped = True
        self.join()
        assert self.step is None, f"{self.name} failed"


def serve(run_stage):
    for line in sys.stdin:
        print(run_stage(line.strip()), flush=True)
