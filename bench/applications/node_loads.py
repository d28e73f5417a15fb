"""Drives the loads that are written in JavaScript. driver.mjs describes the messages."""

import json
import os
import select
import subprocess
from typing import Any

from comparison.tools import RunError

from applications.measuring import PATIENCE_SECONDS, Outcome, Run

DRIVER = os.path.join(os.path.dirname(__file__), "driver.mjs")


class NodeLoad:
    """One Node.js process makes all runs of the load, so that no run pays for starting it or compiling its code."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.process: subprocess.Popen[bytes] | None = None

    def __call__(self, run: Run) -> Outcome:
        try:
            self.ask(run.address._asdict() | {"prefix": run.prefix, "seconds": run.seconds})
            with run.timed():
                outcome = Outcome(**self.ask("measure", run.seconds))
            self.ask("check")
        except BaseException:
            self.close()
            raise
        return outcome

    def ask(self, message: object, expected_seconds: float = 0) -> Any:
        if not self.process:
            self.process = subprocess.Popen(["node", DRIVER, self.name], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.process.stdin and self.process.stdout
        os.write(self.process.stdin.fileno(), f"{json.dumps(message)}\n".encode())
        if not select.select([self.process.stdout], [], [], expected_seconds + PATIENCE_SECONDS)[0]:
            raise RunError("the load hangs")
        answer = json.loads(self.process.stdout.readline() or '{"error": "Node.js ended early"}')
        if "error" in answer:
            raise RunError(answer["error"])
        return answer

    def close(self) -> None:
        if self.process:
            self.process.kill()
            self.process.communicate()
            self.process = None
