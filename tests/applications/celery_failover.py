"""Sends 1,000 Celery tasks through a kill of the leader. Each task that was acknowledged must run, with one exception.

A worker takes a task with BRPOP, and only then records it as unacknowledged. If its connection breaks from the pop
until that record is committed, nothing remembers the task. A worker does these steps for one task at a time, so it
can lose one task when its connection breaks, and none otherwise.
"""

import sys
from contextlib import ExitStack

import redis
from celery_failover_app import app, record
from checking import SENTINELS, print_logs, read, running, until, url
from kombu.exceptions import OperationalError

JOBS = 1000
# The kill is asked for after this many tasks, and the last tasks wait until it is done.
KILL_AFTER, KILLED_BEFORE = 300, 900
WORKERS = ["one@test", "two@test"]


def runs():
    return [int(number) for number in read("runs").split()]


def is_redis():
    with redis.Redis.from_url(url(0)) as broker:
        return "kvorum_version" not in broker.info("server")


def workers_answer():
    return len(app.control.ping(WORKERS, timeout=2)) == len(WORKERS)


def send_all():
    acknowledged = set()
    for number in range(JOBS):
        if number == KILL_AFTER:
            until(runs, "a task has run")
            print("kill the leader", flush=True)
        if number == KILLED_BEFORE and input() != "killed":
            sys.exit("the leader was not killed")
        try:
            record.delay(number)
            acknowledged.add(number)
        except (OperationalError, redis.RedisError) as error:
            print(f"task {number} was not acknowledged: {error!r}", file=sys.stderr)
    return acknowledged


def is_drained():
    """A worker answers a ping only after it has recorded the task that it last popped."""
    with redis.Redis.from_url(url(0)) as broker:
        return not broker.exists("celery", "unacked") and workers_answer() and not broker.exists("celery", "unacked")


class Workers(ExitStack):
    """Celery 5.7.0 can exit with an AttributeError while it cleans up a broken connection, with Redis too. So a worker
    that has exited is started again, as a service manager would do."""

    def __init__(self):
        super().__init__()
        self.processes, self.starts = {}, 0

    def keep_running(self):
        for name in WORKERS:
            if name not in self.processes or self.processes[name].poll() is not None:
                worker = ["celery", "--app", "celery_failover_app", "worker", "--hostname", name, "--concurrency", "2"]
                self.processes[name] = self.enter_context(running(name, *worker))
                self.starts += 1
        return True


def main():
    with Workers() as workers:
        workers.keep_running()
        until(workers_answer, "both workers answer")
        acknowledged = send_all()
        until(lambda: workers.keep_running() and is_drained(), "no task is left in the broker", lambda: set(runs()))
    # The workers have finished their tasks and ended.
    lost, repeated = acknowledged - set(runs()), len(runs()) - len(set(runs()))
    cut_off = sum("Connection to broker lost" in read(f"{name}.log") for name in WORKERS)
    print(
        f"{len(acknowledged)} of {JOBS} tasks acknowledged, {repeated} run again, {len(lost)} lost "
        f"(at most {cut_off}: one for each worker whose connection broke), {workers.starts - len(WORKERS)} restarts"
    )
    assert len(acknowledged) > KILLED_BEFORE, "too few tasks were acknowledged for the check to mean much"
    assert cut_off or not SENTINELS, "the workers' node was not killed"
    assert SENTINELS or not cut_off or is_redis(), "a worker has lost its connection to a node that stayed up"
    assert len(lost) <= cut_off, f"VIOLATION: acknowledged tasks did not run: {sorted(lost)}"


if __name__ == "__main__":
    try:
        main()
    except BaseException:
        print_logs()
        raise
