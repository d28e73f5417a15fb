"""Programs that keep a server busy through faults, and check their own results.

Each load appends a line to the file LOAD.LOOP for every round of a loop, and ends when its input is closed.
"""

import os
import select
import subprocess
import sys
from collections.abc import Iterator

from checking import PATIENCE, read, until, url

HERE = os.path.dirname(os.path.abspath(__file__))
# More than one, because a reply may have been on its way when the fault began.
PROGRESS_ROUNDS = 5
# Between two rounds, so that many loads leave the servers some processor time.
PAUSE_SECONDS = 0.05


class Loads:
    def __init__(self, stack, loads, port):
        """`loads` has the interpreter, the file and the loops of each load, by its name."""
        self.loads, self.processes = loads, {}
        for name, (program, file, _) in self.loads.items():
            env = {**os.environ, "SERVER_PORT": str(port), "PYTHONPATH": HERE, "APPLICATION": name}
            with open(f"{name}.log", "a") as log:
                command = [program, os.path.join(HERE, file)]
                process = subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stdout=log, stderr=log)
            self.processes[name] = stack.enter_context(process)
            stack.callback(process.terminate)

    def rounds(self, file):
        for name, process in self.processes.items():
            assert process.poll() is None, f"{name} has failed:\n{read(f'{name}.log')[-2000:]}"
        return read(file).count("\n")

    def wait_for(self, file, count):
        until(lambda: self.rounds(file) >= count, f"{file} has {count} rounds", lambda: self.rounds(file))

    def wait_for_progress(self):
        files = [f"{name}.{loop}" for name, (_, _, loops) in self.loads.items() for loop in loops]
        for file, count in [(file, self.rounds(file)) for file in files]:
            self.wait_for(file, count + PROGRESS_ROUNDS)

    def finish(self):
        """Returns the summaries of the loads' final checks."""
        for process in self.processes.values():
            process.stdin.close()
        until(lambda: all(process.poll() is not None for process in self.processes.values()), "the loads have ended")
        for name, process in self.processes.items():
            assert process.returncode == 0, f"{name} has failed:\n{read(f'{name}.log')[-2000:]}"
        return [f"{name}: {read(f'{name}.log').splitlines()[-1]}" for name in self.loads]


def round_numbers() -> Iterator[int]:
    """For a load: counts from 0 until the input is closed."""
    number = 0
    while not select.select([sys.stdin], [], [], PAUSE_SECONDS)[0]:
        yield number
        number += 1


def patient_url(database: int) -> str:
    """An election on a busy machine can outlast redis-py's default timeout."""
    return f"{url(database)}?socket_timeout={PATIENCE}"
