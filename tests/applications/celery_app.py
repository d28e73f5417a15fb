"""The Celery application that the workers load."""

import time

from celery import Celery
from checking import append, url

app = Celery("celery_app", broker=url(3), backend=url(4))
app.conf.beat_schedule = {"tick": {"task": "celery_app.record", "schedule": 1.0, "args": ("ticks", "tick")}}


@app.task
def add(left, right):
    return left + right


@app.task
def total(numbers):
    return sum(numbers)


@app.task
def divide(left, right):
    return left / right


@app.task
def clock():
    return time.time()


@app.task(bind=True, autoretry_for=(OSError,), max_retries=2, default_retry_delay=0.1)
def flaky(self, failures):
    if self.request.retries < failures:
        raise OSError("not yet")
    return self.request.retries


@app.task(bind=True, ignore_result=True)
def report_progress(self):
    self.update_state(state="PROGRESS", meta={"done": 3})


@app.task(ignore_result=True)
def record(path, value):
    append(path, value)
