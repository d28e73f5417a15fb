"""What the Python applications' checks share: the server's address, waiting, workers and the report."""

import glob
import os
import subprocess
import sys
import time
import unittest
from contextlib import contextmanager

# Only ends a check that would otherwise hang. No check depends on how long something takes.
PATIENCE = 120
# Empty unless the application is to find its server through Sentinel.
SENTINELS = [("127.0.0.1", int(port)) for port in os.environ.get("SENTINEL_PORTS", "").split()]
SENTINEL_PASSWORD = os.environ.get("SENTINEL_PASSWORD")


def url(database):
    return f"redis://127.0.0.1:{os.environ['SERVER_PORT']}/{database}"


def until(condition, what, progress=lambda: None):
    """Returns the condition's first true value. The patience starts anew whenever `progress` returns a new value."""
    deadline, reached = time.monotonic() + PATIENCE, progress()
    while not (value := condition()):
        if (latest := progress()) != reached:
            deadline, reached = time.monotonic() + PATIENCE, latest
        if time.monotonic() > deadline:
            raise TimeoutError(f"gave up waiting until {what}")
        time.sleep(0.05)
    return value


@contextmanager
def running(name, *arguments):
    """Runs a program of this Python's environment, with its output in NAME.log, and then stops it with SIGTERM."""
    program = os.path.join(os.path.dirname(sys.executable), arguments[0])
    with open(f"{name}.log", "a") as log:
        process = subprocess.Popen([program, *arguments[1:]], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        yield process
    finally:
        process.terminate()
        process.wait(PATIENCE)


def read(path):
    with open(path, "a+") as file:
        file.seek(0)
        return file.read()


def append(path, value):
    """Jobs record their runs in files, so that the record does not depend on the server under test."""
    with open(path, "a") as file:
        file.write(f"{value}\n")


def print_logs():
    for path in sorted(glob.glob("*.log")):
        print(f"--- {path}\n{read(path)[-2500:]}", file=sys.stderr)


def main():
    """Runs the tests of the main module, up to the first that fails."""
    result = unittest.main(exit=False, failfast=True).result
    if not result.wasSuccessful():
        print_logs()
    print(f"{result.testsRun} checks")
    sys.exit(0 if result.wasSuccessful() and result.testsRun else 1)
