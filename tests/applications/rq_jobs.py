"""The functions that RQ's workers run."""

import time

from checking import append, read
from rq import get_current_job


def add(left, right):
    return left + right


def divide(left, right):
    return left / right


def clock():
    return time.time()


def record(path, value):
    append(path, value)


def flaky(path, failures):
    append(path, "try")
    tries = len(read(path).split())
    if tries <= failures:
        raise OSError("not yet")
    return tries


def total_of_dependencies():
    job = get_current_job()
    return sum(dependency.return_value() for dependency in job.fetch_dependencies())


def report_and_hang():
    job = get_current_job()
    job.meta["progress"] = 50
    job.save_meta()
    time.sleep(3600)


def on_success(job, connection, result):
    append("callbacks", result)
