"""Runs the Python blocks of docs/use/recipes.md, and checks what that page says each recipe survives.

Usage: recipes.py PORT...   failover.py describes its input and output.
"""

import itertools
import re
import sqlite3
import sys
import types
from collections import Counter
from pathlib import Path

from failover import TAG
from redis.crc import key_slot
from stages import Worker, eventually, serve, wait_until

PAGE = Path(__file__).parents[2] / "docs" / "use" / "recipes.md"
PAGE_PORT = "port=7001"
HOUR_MS = 3_600_000


def load_page(port):
    code = "\n".join(re.findall(r"(?ms)^```python\n(.*?)^```$", PAGE.read_text()))
    assert code.count(PAGE_PORT) == 1
    module = types.ModuleType("page")
    exec(compile(code.replace(PAGE_PORT, f"port={port}"), f"the code of {PAGE.name}", "exec"), module.__dict__)
    return module


def beside_tag(word):
    """A name that, as a hash tag, has the slot whose leader is killed."""
    names = (f"{word}-{number}" for number in itertools.count())
    return next(name for name in names if key_slot(name.encode()) == key_slot(TAG.encode()))


class Lock:
    def __init__(self):
        self.held, self.contended = beside_tag("held"), beside_tag("contended")
        self.token = page.acquire(self.held, HOUR_MS)
        self.workers = [Worker(self.take_a_turn) for _ in range(2)]

    def take_a_turn(self):
        if (token := page.acquire(self.contended, 1000)) is not None:
            eventually(page.release, self.contended, token)
        return token

    def check(self):
        assert eventually(page.acquire, self.held, HOUR_MS) is None, "VIOLATION: a held lock was granted again"

    def finish(self):
        for worker in self.workers:
            assert worker.results == sorted(worker.results), f"VIOLATION: tokens went back: {worker.results}"
        tokens = [token for worker in self.workers for token in worker.results]
        assert len(set(tokens)) == len(tokens), f"VIOLATION: a token was given twice: {sorted(tokens)}"

        # A holder whose lock has expired can neither release its successor's lock nor overwrite its successor's work.
        eventually(page.release, self.held, self.token)
        late = page.acquire(self.held, 1)
        successors = []
        wait_until(lambda: successors.append(page.acquire(self.held, HOUR_MS)) or successors[-1], "no lock expires")
        assert self.token < late < successors[-1]
        page.release(self.held, late)
        self.check()
        database = sqlite3.connect(":memory:")
        database.executescript("CREATE TABLE report (text, token); INSERT INTO report VALUES ('', 0)")
        assert page.save_report(database, "new", successors[-1]) and not page.save_report(database, "old", late)
        assert database.execute("SELECT text FROM report").fetchall() == [("new",)]


class RateLimiter:
    LIMIT = 6
    INTERVAL_S = 1000  # No request is earned back while the test runs.

    def __init__(self):
        self.allowed = 0
        self.workers = [Worker(self.request)]

    def allow(self, user, limit):
        return page.allow(f"{TAG}{user}", limit, limit * self.INTERVAL_S)

    def request(self):
        return self.allow("busy", 1_000_000) or None

    def check(self):
        """Three stages ask for nine requests in all."""
        answers = [eventually(self.allow, "quiet", self.LIMIT) for _ in range(3)]
        assert answers[0] or self.allowed > 3, f"refused after {self.allowed} requests"
        self.allowed += sum(answers)
        assert self.allowed <= self.LIMIT, "VIOLATION: the limit was passed"

    def finish(self):
        allowed = len(self.workers[0].results)
        assert not self.allow("busy", allowed), f"VIOLATION: fewer than {allowed} requests are counted"
        assert page.allow(f"{TAG}brief", 1, 1)
        wait_until(lambda: page.allow(f"{TAG}brief", 1, 1), "no request is earned back")


class Crash(Exception):
    pass


class Queue:
    NAME = f"{TAG}jobs"

    def __init__(self):
        self.numbers, self.attempts, self.done = itertools.count(1), Counter(), set()
        for _ in range(2):
            page.create_queue(self.NAME)
        page.enqueue(self.NAME, "first")
        self.consume()
        self.workers = [Worker(self.produce), Worker(self.consume), Worker(self.consume)]

    def produce(self):
        if page.r.xlen(self.NAME) >= 10:  # A longer backlog would only take time to work off.
            return None
        page.enqueue(self.NAME, job := str(next(self.numbers)))
        return job

    def run_job(self, job):
        self.attempts[job] += 1
        if job.endswith("3") and self.attempts[job] == 1:
            raise Crash
        self.done.add(job)

    def consume(self):
        try:
            page.work(self.NAME, "worker", self.run_job, retry_after_ms=500)
        except Crash:
            return None
        return True

    def check(self):
        assert self.attempts["first"] == 1, "VIOLATION: a finished job came back"

    def finish(self):
        def is_empty():
            self.consume()
            return page.r.xlen(self.NAME) == 0 and page.r.xpending(self.NAME, "workers")["pending"] == 0

        wait_until(is_empty, "jobs stay in the queue")
        lost = set(self.workers[0].results) - self.done
        assert not lost, f"VIOLATION: jobs were lost: {lost}"
        assert self.attempts["3"] > 1, "the job of a crashed worker was not run again"


def run_stage(stage):
    workers = [worker for recipe in recipes for worker in recipe.workers]
    for worker in workers:
        worker.wait_for_more()
    for recipe in recipes:
        recipe.check()
    if stage == "back":
        for worker in workers:
            worker.stop()
        for recipe in recipes:
            recipe.finish()
    tokens, requests, jobs = (len(recipe.workers[0].results) for recipe in recipes)
    return f"{tokens} tokens, {requests} limited requests, {jobs} jobs"


if __name__ == "__main__":
    page = load_page(sys.argv[1])
    recipes = [Lock(), RateLimiter(), Queue()]
    serve(run_stage)
