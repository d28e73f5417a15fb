"""The command line of compare.py."""

import argparse
import shlex
from dataclasses import asdict, replace

from harness.client import KEY_SLOTS
from harness.programs import WANTED

from comparison.suites import COMMANDS, SUITES, SYSTEMS, System, parse_load


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def make_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="bench/compare.sh",
        description="Runs the same loads on several systems in interleaved rounds. See bench/README.md.",
    )
    add = parser.add_argument
    add("suite", nargs="?", choices=SUITES, default="cluster", help="sets the other flags' defaults [cluster]")
    add("--kvorum", metavar="BINARY", help="[built with cargo build --release]")
    add("--kvorum-flags", default="", metavar="FLAGS", help="for every Kvorum node; write --kvorum-flags='--groups 4'")
    add("--also", action="append", default=[], metavar="'NAME=[BINARY] [FLAGS]'", help="one more Kvorum system")
    for name in WANTED:
        add(f"--{name}", metavar="BINARY", help="[found on PATH]")
    add("--systems", metavar="NAME,...", help=", ".join(SYSTEMS))
    add("--baseline", metavar="NAME", help="the system that ratios refer to [the suite's if it runs, else the first]")
    add("--loads", metavar="COMMAND:PIPELINE[:SIZE][@CLIENTS],...", help="for example set:16,set:1:10kb,script:1@1")
    add("--tool", choices=COMMANDS, help="the load generator")
    add("--rounds", type=positive, default=5, help="[5]")
    add("--seconds", type=float, help="the length of one run")
    add("--clients", type=positive, default=50, help="[50]")
    add("--keys", type=positive, help="at most; a load uses no more keys than hold 100 MB of values")
    add("--size", type=positive, help="bytes of a value, for loads that name no size")
    add("--key-bytes", type=positive, help="kvorum-load only")
    add("--rate", type=positive, help="send this many requests per second and report latencies; kvorum-load only")
    add("--port", type=positive, default=21000, help="the first port; each system takes 20 [21000]")
    add("--json", metavar="FILE", help="save every round's figures")
    add("--plot", metavar="FILE", help="draw the throughput ratios as SVG")
    return parser


def parse() -> argparse.Namespace:
    """In the result, `systems` maps names to Systems, and `loads` is a list of Loads."""
    parser = make_parser()
    options = parser.parse_args()
    suite = SUITES[options.suite]
    try:
        options.systems = select_systems(options, suite.systems)
        if not options.baseline and suite.baseline not in options.systems:
            options.baseline = next(iter(options.systems))
        for name, default in asdict(suite).items():
            if getattr(options, name) is None:
                setattr(options, name, default)
        texts = options.loads.split(",")
        options.loads = [parse_load(text, options.size, options.keys, options.clients) for text in texts]
        check(options)
    except ValueError as error:
        parser.error(str(error))
    return options


def select_systems(options: argparse.Namespace, default: str) -> dict[str, System]:
    systems = {}
    for name in filter(None, (default if options.systems is None else options.systems).split(",")):
        if name not in SYSTEMS:
            raise ValueError(f"{name!r} is not a system; choose from {', '.join(SYSTEMS)}")
        systems[name] = SYSTEMS[name]
    for text in options.also:
        name, _, command = text.partition("=")
        words = shlex.split(command)
        if not name or not words or any(name in (known, system.title) for known, system in systems.items()):
            raise ValueError(f"--also {text!r} must be a new name, '=', and a binary or flags or both")
        binary = None if words[0].startswith("-") else words.pop(0)
        nodes = SYSTEMS[SUITES[options.suite].systems.split(",")[0]].nodes
        systems[name] = System(name, "kvorum", nodes, tuple(words), binary)
    if not systems:
        raise ValueError("no system is selected")
    flags = tuple(shlex.split(options.kvorum_flags))
    return {
        name: replace(system, flags=system.flags + flags) if system.program == "kvorum" else system
        for name, system in systems.items()
    }


def check(options: argparse.Namespace) -> None:
    if options.baseline not in options.systems:
        raise ValueError(f"the baseline {options.baseline!r} is not among the systems that run")
    if not options.seconds >= 0.25:
        raise ValueError("--seconds must be at least 0.25")
    if options.rate and options.plot:
        raise ValueError("--plot draws throughput, which is fixed in this run")
    for load in options.loads:
        if load.command not in COMMANDS[options.tool]:
            raise ValueError(f"--tool {options.tool} has no {load.command!r}, only {', '.join(COMMANDS[options.tool])}")
        if "floor" in options.systems and load.command != "set":
            raise ValueError("the floor serves only SET")
    if options.tool == "kvorum-load":
        return
    if any(system.has_one_primary for system in options.systems.values()):
        raise ValueError("the floor and a primary with replicas need --tool kvorum-load")
    if options.rate or any(system.after_pipeline for system in options.systems.values()):
        raise ValueError("a fixed rate or WAITAOF needs --tool kvorum-load")
    if all(system.nodes == 1 for system in options.systems.values()):
        return
    if options.tool == "bullmq":
        raise ValueError("the BullMQ load is for systems of one node")
    if any(load.keys < KEY_SLOTS for load in options.loads):
        raise ValueError(f"large values, or fewer than {KEY_SLOTS} keys in a cluster, need --tool kvorum-load")
