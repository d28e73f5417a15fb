"""Takes several client programs through one `kill -9` of a leader and that node's return.

All their keys have the hash tag TAG, so they share the leader. A program reads the name of a stage from its standard
input, runs its checks, and answers with one line. It exits at the first check that fails. Between the stages it keeps
up a load, so that the kill meets requests in flight.
"""

import os
import select
import subprocess
import tempfile

import tools
from harness.nodes import wait_until_ready

TAG = "{failover}"
# Longer than a program's own deadlines, which give better reports.
STAGE_SECONDS_MAX = 180


class Program:
    def __init__(self, name, command):
        self.name, self.errors = name, tempfile.TemporaryFile("w+")
        # A report shows only the end of the errors, where a backtrace would hide the message.
        pipe, env = subprocess.PIPE, {**os.environ, "RUST_BACKTRACE": "0"}
        self.process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=self.errors, text=True, env=env)

    def begin(self, stage):
        if self.process.poll() is None:
            print(stage, file=self.process.stdin, flush=True)

    def finish(self, check, title):
        is_ready = select.select([self.process.stdout], [], [], STAGE_SECONDS_MAX)[0]
        answer = self.process.stdout.readline().strip() if is_ready else ""
        self.errors.seek(0)
        check(f"{self.name}, {title}: {answer or 'no answer'}", bool(answer), self.errors.read())
        return bool(answer)

    def close(self):
        self.process.kill()
        self.process.wait()
        self.errors.close()


def leader(cluster):
    """The node that serves TAG, or None."""
    return next((node for node in cluster if tools.ask(node.port, "EXISTS", TAG) == "0"), None)


def failover_checks(check, cluster, commands):
    """`commands` maps each program's name to its command line, to which the nodes' ports are added."""
    ports = [node.port for node in cluster]
    tools.spread(ports)
    programs = [Program(name, [*command, *map(str, ports)]) for name, command in commands.items()]
    running = list(programs)

    def run_stage(stage, title):
        for program in running:
            program.begin(stage)
        running[:] = [program for program in running if program.finish(check, title)]

    try:
        run_stage("before", "on three nodes")
        victim = None
        while victim is None and tools.until(lambda: leader(cluster)):
            victim = leader(cluster)
        victim.kill()
        run_stage("down", "after kill -9 of the leader")
        victim.start()
        wait_until_ready(cluster)
        # The leadership goes back to the restarted node, which has no scripts, subscribers or tracked keys.
        tools.spread(ports)
        run_stage("back", "after its return")
    finally:
        for program in programs:
            program.close()
