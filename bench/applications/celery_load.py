"""Celery with the server as its broker and its result backend."""

import importlib
import itertools
import os
import warnings
from contextlib import ExitStack
from multiprocessing.connection import Connection
from typing import Any

from celery import Celery
from celery.exceptions import SecurityWarning
from celery.signals import worker_ready

from applications.forked_clients import Request, fork, receive, run_clients
from applications.measuring import PATIENCE_SECONDS, Outcome, Run, expect

CALLERS = 4
WORKERS = 2

# Celery imports these on first use, which every forked process of every run would repeat.
for module in (
    "celery.app.amqp celery.app.control celery.app.events celery.app.log celery.apps.worker celery.backends.redis "
    "celery.concurrency.solo celery.worker.autoscale celery.worker.components celery.worker.consumer "
    "celery.worker.strategy kombu.transport.redis"
).split():
    importlib.import_module(module)


def double(number: int) -> int:
    return 2 * number


def new_app(run: Run) -> Any:
    url = f"redis://{run.address}"
    app = Celery(broker=url, backend=url, fixups=[])
    app.conf.broker_transport_options = app.conf.result_backend_transport_options = {"global_keyprefix": run.prefix}
    app.task(name="double")(double)
    return app


def measure(run: Run) -> Outcome:
    """A request sends a task and waits for its result."""

    def work(pipe: Connection) -> None:
        worker_ready.connect(lambda **_: pipe.send("ready"), weak=False)
        # Celery warns at length if its user is root, as in a container or a user namespace.
        warnings.simplefilter("ignore", SecurityWarning)
        alone = {"without_mingle": True, "without_gossip": True, "without_heartbeat": True}
        new_app(run).Worker(hostname=f"worker{os.getpid()}", pool="solo", loglevel="ERROR", quiet=True, **alone).start()

    def prepare() -> Request:
        task, numbers = new_app(run).tasks["double"], itertools.count()

        def request() -> None:
            number = next(numbers)
            expect(task.delay(number).get(timeout=PATIENCE_SECONDS), 2 * number, "the task's result")

        return request

    with ExitStack() as stack:
        for pipe in [fork(stack, work) for _ in range(WORKERS)]:
            receive(pipe)
        return run_clients(run, CALLERS, prepare)
