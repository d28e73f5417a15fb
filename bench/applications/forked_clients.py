"""Runs the clients of a Python load in processes of their own, as application servers do.

The processes are forked for each run, so they start with the libraries already imported.
"""

import multiprocessing
import time
from collections.abc import Callable
from contextlib import ExitStack
from multiprocessing.connection import Connection
from typing import Any

from comparison.tools import RunError

from applications.measuring import PATIENCE_SECONDS, Outcome, Run, p99

# Makes one request, and raises an exception if the answer is wrong.
Request = Callable[[], None]


def fork(stack: ExitStack, body: Callable[[Connection], None]) -> Connection:
    """Returns a pipe to the new process, which is killed when `stack` is closed."""
    ours, theirs = multiprocessing.Pipe()

    def report_failure() -> None:
        try:
            body(theirs)
        except Exception as error:
            theirs.send(RunError(f"{type(error).__name__}: {error}"))

    process = multiprocessing.get_context("fork").Process(target=report_failure)
    process.start()
    theirs.close()
    stack.enter_context(ours)
    stack.callback(process.join)
    stack.callback(process.kill)
    return ours


def receive(pipe: Connection, expected_seconds: float = 0) -> Any:
    if not pipe.poll(expected_seconds + PATIENCE_SECONDS):
        raise RunError("a client hangs")
    try:
        message = pipe.recv()
    except EOFError:
        raise RunError("a client ended early") from None
    if isinstance(message, RunError):
        raise message
    return message


def run_clients(run: Run, count: int, prepare: Callable[[], Request]) -> Outcome:
    """Each client calls `prepare`, makes one request that is not measured, and then repeats the request."""

    def client(pipe: Connection) -> None:
        request = prepare()
        request()
        pipe.send("ready")
        end = pipe.recv()
        latencies_ms: list[float] = []
        while (began := time.monotonic()) < end or not latencies_ms:
            request()
            latencies_ms.append(1000 * (time.monotonic() - began))
        pipe.send(latencies_ms)

    with ExitStack() as stack:
        pipes = [fork(stack, client) for _ in range(count)]
        for pipe in pipes:
            receive(pipe)
        with run.timed():
            began = time.monotonic()
            for pipe in pipes:
                pipe.send(began + run.seconds)
            latencies_ms = [latency for pipe in pipes for latency in receive(pipe, run.seconds)]
            seconds = time.monotonic() - began
    return Outcome(len(latencies_ms), seconds, p99(latencies_ms))
