"""Celery's load for proxy_faults.py. It has the default settings, under which a lost task is not delivered again."""

import select
import signal
import sys
from collections import Counter
from contextlib import ExitStack

import redis
from celery import Celery
from checking import PATIENCE, append, read, running, until, url

WORKERS = ["worker-1", "worker-2"]
# Tasks that were sent and have not run. Beyond this the sender waits, so the workers often wait in BRPOP too.
BACKLOG_MAX = 50

app = Celery("proxy_celery", broker=url(2))


@app.task(name="record")
def record(number):
    append("celery.runs", number)


def backlog():
    return read("celery.sent").count("\n") - read("celery.runs").count("\n")


def check_workers(workers):
    for name, worker in workers.items():
        log = read(f"{name}.log")
        assert worker.poll() is None, f"{name} has ended"
        assert "Connection to broker lost" not in log and "Traceback" not in log, f"{name} has logged an error"


def main():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    sent = 0
    with ExitStack() as stack, redis.Redis.from_url(url(2), socket_timeout=PATIENCE) as broker:
        command = ["celery", "--app", "proxy_celery", "worker", "--concurrency", "1", "--hostname"]
        workers = {name: stack.enter_context(running(name, *command, name)) for name in WORKERS}
        until(lambda: len(app.control.ping(limit=len(WORKERS))) == len(WORKERS), "both workers answer")
        while not select.select([sys.stdin], [], [], 0)[0]:
            check_workers(workers)
            for _ in range(until(lambda: BACKLOG_MAX - backlog(), "the workers run tasks")):
                # A retry would hide an error.
                record.apply_async([sent], retry=False)
                append("celery.sent", sent)
                sent += 1
        until(lambda: backlog() <= 0, "every task has run; a lost task is a VIOLATION", backlog)
        until(lambda: not broker.exists("celery", "unacked"), "no task is left in the broker")
        check_workers(workers)
    runs = Counter(map(int, read("celery.runs").split()))
    wrong = {number: runs[number] for number in range(sent) if runs[number] != 1}
    assert not wrong, f"VIOLATION: tasks, and how often they ran: {wrong}"
    print(f"{sent} tasks, each run once")


if __name__ == "__main__":
    main()
