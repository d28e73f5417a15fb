"""Runs each load on each target in interleaved rounds. Progress goes to standard error, and the table to standard out.

A load that fails on a target has no figures there. The other runs go on, and the exit status is 1.
"""

import argparse
import json
import os
import secrets
import shutil
import signal
import sys
import tempfile
import time
from contextlib import ExitStack
from dataclasses import asdict

import redis
from comparison.results import Results
from comparison.tools import Figures, RunError
from harness.nodes import Launcher

from applications import delayed_network, report
from applications.deployments import Deployment
from applications.loads import LOADS, Entry
from applications.measuring import Address, Run
from applications.node_loads import NodeLoad
from applications.options import parse
from applications.targets import Target, start_kvorums, start_valkeys

ATTEMPTS_MAX = 3
WARM_UP_SECONDS_MAX = 1
FAILURES = (RunError, redis.RedisError, OSError)


def note(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def run_once(load: Entry, target: Target, seconds: float, results: Results) -> Figures:
    """Repeats a run in which the leader changed, but never one that failed."""
    deployment = target.deployment
    for _ in range(ATTEMPTS_MAX):
        term = deployment.counters()["term"]
        run = Run(target.address(), seconds, f"bench-{secrets.token_hex(4)}", deployment.counters)
        try:
            outcome = load.measure(run)
        finally:
            if deployment.processes:
                deployment.clear()
        if deployment.counters()["term"] == term:
            figures = {name: value for name, value in outcome._asdict().items() if value is not None}
            figures["rps"] = outcome.requests / outcome.seconds
            if "entries" in run.counted:
                figures["entries"] = run.counted["entries"] / outcome.requests
            if "cpu_ns" in run.counted:
                figures["cpu_us"] = run.counted["cpu_ns"] / 1000 / outcome.requests
            return figures
        results.setup.append(f"Discarded, because of an election: {load.title} on {target.title}")
        note(results.setup[-1])
    raise RunError(f"there were elections in {ATTEMPTS_MAX} runs in a row")


def measure(options: argparse.Namespace, load: Entry, targets: list[Target], results: Results) -> None:
    runs = results.runs[load.title] = {target.title: [] for target in targets}
    failed = set()
    for number in range(options.rounds):
        began = time.monotonic()
        # Each round starts with another target, so that none is always first or last.
        first = number % len(targets)
        for target in (target for target in targets[first:] + targets[:first] if target.title not in failed):
            try:
                if isinstance(load.measure, NodeLoad) and not load.measure.process:
                    # Node.js is slow until it has compiled the load's code.
                    run_once(load, target, min(options.seconds, WARM_UP_SECONDS_MAX), results)
                runs[target.title].append(run_once(load, target, options.seconds, results))
            except FAILURES as error:
                failed.add(target.title)
                runs[target.title].clear()
                results.setup.append(f"FAILED: {load.title} on {target.title}: {error}")
                note(results.setup[-1])
        rates = "; ".join(f"{rounds[-1]['rps']:,.0f}" if rounds else "failed" for rounds in runs.values())
        note(f"{load.title}, round {number + 1} ({time.monotonic() - began:.0f} s): {rates}")


def start(options: argparse.Namespace, stack: ExitStack, setup: list[str]) -> list[Target]:
    if options.port is not None:
        address = Address(options.host, options.port)
        return [Target(str(address), Deployment([address]))]
    launcher = Launcher(stack, stack.enter_context(tempfile.TemporaryDirectory(prefix="kvorum-applications-")))
    targets = start_valkeys(options, launcher, setup) + start_kvorums(options, launcher, setup)
    for target in targets:
        address = target.address()
        note(f"{target.title}: {address}, process {target.deployment.processes[address].process.pid}")
    return targets


def main() -> None:
    options = parse()
    for program in ("node", "redis-benchmark"):
        if not shutil.which(program):
            sys.exit(f"applications: needs {program} on PATH")
    if options.port is None and "delayed" in options.networks:
        delayed_network.enter_own_network()
    loads = [LOADS[name] for name in options.loads]
    results = Results([], "", {})
    # Unwinding the stack stops the servers and deletes their files.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("applications: terminated"))
    with ExitStack() as stack:
        targets = start(options, stack, results.setup)
        results.baseline = targets[0].title
        results.setup.append(f"Medians of {options.rounds} rounds of {options.seconds:g} s on {os.cpu_count()} cores")
        seconds = options.rounds * len(targets) * sum(options.seconds + load.overhead_seconds for load in loads)
        note(f"{options.rounds * len(targets) * len(loads)} runs, about {seconds / 60:.1f} minutes on an idle machine")
        for load in loads:
            try:
                measure(options, load, targets, results)
            finally:
                if isinstance(load.measure, NodeLoad):
                    load.measure.close()
            if options.json:
                with open(options.json, "w") as out:
                    json.dump(asdict(results), out, indent=1)
    print("".join(f"* {line}\n" for line in results.setup))
    print(report.table(results))
    sys.exit(0 if all(all(systems.values()) for systems in results.runs.values()) else 1)


if __name__ == "__main__":
    main()
