"""Runs the same loads on Kvorum, Valkey and Redis in interleaved rounds, and prints a Markdown table.

Progress goes to standard error. The systems that wait for their turn keep running, since paused nodes would hold
elections afterwards. bench/README.md describes the method, and comparison/suites.py lists the systems and loads.
"""

import argparse
import json
import os
import signal
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import asdict
from functools import partial
from typing import TypeVar

from comparison import options as compare_options
from comparison.plot import draw
from comparison.results import NODE_FIGURES, Results, latency_table, throughput_table
from comparison.servers import NODES_MAX, Servers, start
from comparison.suites import Load
from comparison.tools import BullMq, Figures, KvorumLoad, RedisBenchmark, RunError
from harness.programs import Program, build_floor, build_kvorum, find, identify
from systems import load_binary

ATTEMPTS_MAX = 3

Tool = RedisBenchmark | KvorumLoad | BullMq
T = TypeVar("T")


def choose_tool(options: argparse.Namespace) -> tuple[Tool, str]:
    """The load generator and its version."""
    if options.tool == "redis-benchmark":
        program = find("redis-benchmark", options.redis_benchmark)
        return RedisBenchmark(program.path, options.seconds), program.version
    if options.tool == "bullmq":
        return BullMq(options.seconds), "BullMQ"
    binary = load_binary()  # type: ignore[no-untyped-call]
    return KvorumLoad(binary, options.seconds, options.key_bytes, options.rate), "kvorum-load"


def choose_programs(options: argparse.Namespace) -> dict[str, Program]:
    """Each system's server. Kvorum comes last, so that a missing program is reported before a long build."""
    programs = {}
    for name, system in sorted(options.systems.items(), key=lambda item: item[1].program == "kvorum"):
        if system.program == "kvorum":
            programs[name] = identify(system.binary or options.kvorum or build_kvorum())
        elif system.program == "floor":
            programs[name] = identify(build_floor())
        else:
            programs[name] = find(system.program, getattr(options, system.program.replace("-", "_")))
    return programs


def run_once(tool: Tool, servers: Servers, load: Load) -> Figures:
    """The processor time includes the work that the servers put off until after the load."""
    if not load.needs_keys:
        servers.flush()
        servers.settle()
    counters, cpu_seconds = servers.counters(load.counted), servers.cpu_seconds()
    figures = tool.run(servers, load)
    servers.settle()
    cpu_seconds = [after - before for before, after in zip(cpu_seconds, servers.cpu_seconds(), strict=True)]
    counters = servers.counters(load.counted) - counters
    requests = counters.pop("requests", 0) or figures.get("requests", 0)
    if not load.needs_keys:
        del counters["keyspace_misses"]
    # BullMQ fails on an error by itself. Its client also probes for a command that Redis does not have.
    if isinstance(tool, BullMq):
        del counters["errorstat_ERR"]
    # redis-benchmark counts an error reply as a finished request, and a GET that misses is cheaper than one that hits.
    if counters:
        raise RunError(", ".join(f"{name} rose by {count}" for name, count in counters.items()))
    if not requests or not figures["rps"]:
        raise RunError("no request was answered")
    times = [seconds * 1e6 / requests for seconds in cpu_seconds]
    figures = figures | {"requests": requests, "cpu_us": sum(times)}
    if len(times) == len(NODE_FIGURES) and (leader := servers.leader()) is not None:
        of_leader = times.pop(leader)
        figures |= dict(zip(NODE_FIGURES, [of_leader, *sorted(times, reverse=True)], strict=True))
    return figures


def attempt(action: Callable[[], T], servers: Servers, what: str, results: Results) -> T:
    """Repeats an action that failed, as when a leader moved, and notes each failure in the results."""
    for _ in range(ATTEMPTS_MAX):
        try:
            return action()
        except (RunError, ConnectionError) as error:
            results.setup.append(f"Discarded: {what} on {servers.system.title}: {error}")
            print(results.setup[-1], file=sys.stderr)
            servers.settle()
    sys.exit(f"compare: {what} failed {ATTEMPTS_MAX} times on {servers.system.title!r}")


def measure(options: argparse.Namespace, tool: Tool, running: list[Servers], results: Results) -> None:
    filled_bytes = None
    for load in options.loads:
        if not load.needs_keys or isinstance(tool, BullMq):
            filled_bytes = None
        elif load.value_bytes != filled_bytes:
            filled_bytes = load.value_bytes
            for servers in running:
                attempt(partial(tool.fill, servers, load), servers, "setting the keys", results)
                servers.settle()
        runs = results.runs[load.title] = {servers.system.title: [] for servers in running}
        for number in range(options.rounds):
            # Each round starts with another system, so that none is always first or last.
            first = number % len(running)
            for servers in running[first:] + running[:first]:
                figures = attempt(partial(run_once, tool, servers, load), servers, load.title, results)
                runs[servers.system.title].append(figures)
            rates = "; ".join(f"{title} {rounds[-1]['rps']:,.0f}" for title, rounds in runs.items())
            print(f"{load.title}, round {number + 1}: {rates}", file=sys.stderr)


def main() -> None:
    options = compare_options.parse()
    tool, tool_version = choose_tool(options)
    programs = choose_programs(options)
    results = Results([], options.systems[options.baseline].title, {})
    for name, system in options.systems.items():
        flags = " ".join(flag or '""' for flag in system.flags)
        results.setup.append(f"{system.title}: {system.nodes} x {programs[name].version} {flags}".strip())
    sizes = dict.fromkeys(f"up to {load.keys:,} keys of {load.value_bytes:,}-byte values" for load in options.loads)
    results.setup.append(f"Load: {tool_version}, {options.clients} clients, {', '.join(sizes)}")
    results.setup.append(f"Medians of {options.rounds} rounds of {options.seconds:g} s on {os.cpu_count()} cores")
    print("\n".join(results.setup), file=sys.stderr)
    # Unwinding the stack stops the servers and deletes their files.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("compare: terminated"))
    with tempfile.TemporaryDirectory(prefix="kvorum-compare-") as directory, ExitStack() as stack:
        running = [
            start(system, programs[name].path, options.port + 2 * NODES_MAX * index, directory, stack)
            for index, (name, system) in enumerate(options.systems.items())
        ]
        measure(options, tool, running, results)
    shares = "; ".join(f"{servers.system.title} {servers.resting_cores:.0%}" for servers in running)
    results.setup.append(f"CPU at rest, as a share of one core: {shares}")
    print("".join(f"* {line}\n" for line in results.setup))
    print(latency_table(results) if options.rate else throughput_table(results))
    if options.json:
        with open(options.json, "w") as out:
            json.dump(asdict(results), out, indent=1)
    if options.plot:
        draw(results, options.plot)


if __name__ == "__main__":
    main()
