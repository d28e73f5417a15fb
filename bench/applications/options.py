"""The command line."""

import argparse
import math
import shlex
from collections.abc import Callable, Collection

from applications.loads import GENERATED_LOADS, LOADS, USUAL_LOADS

SYSTEMS = ("valkey", "valkey-fsync", "leader", "proxy", "spread")
NETWORKS = ("loopback", "delayed")
DESCRIPTION = """Runs real applications on Valkey and on three Kvorum nodes in interleaved rounds, and prints a Markdown
table. With --port it loads a server that is already running instead. bench/README.md describes the loads."""


def some_of(known: Collection[str]) -> Callable[[str], list[str]]:
    def names(text: str) -> list[str]:
        chosen = text.split(",")
        if unknown := [name for name in chosen if name not in known]:
            raise argparse.ArgumentTypeError(f"{unknown[0]!r} is not one of {', '.join(known)}")
        return [name for name in known if name in chosen]

    return names


def positive(text: str) -> float:
    if not 0 < float(text) < math.inf:
        raise argparse.ArgumentTypeError("must be above 0")
    return float(text)


def build(text: str) -> tuple[str, list[str]]:
    name, _, command = text.partition("=")
    if not name or not command.strip():
        raise argparse.ArgumentTypeError("expected NAME=BINARY")
    return name, shlex.split(command)


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench/applications/run", description=DESCRIPTION)
    add = parser.add_argument
    add("--kvorum", metavar="BINARY", help="by default, a release build is made")
    also = "a further Kvorum in the same rounds, with any flags for its nodes; repeatable"
    add("--also", type=build, action="append", default=[], metavar="'NAME=BINARY FLAGS'", help=also)
    add("--valkey-server", metavar="BINARY", help="by default, the one on PATH")
    loads = f"of {', '.join(LOADS)} (default: all but the last {len(GENERATED_LOADS)})"
    add("--loads", type=some_of(LOADS), default=list(USUAL_LOADS), metavar="A,B", help=loads)
    networks = f"of {', '.join(NETWORKS)} (default: all)"
    add("--networks", type=some_of(NETWORKS), default=list(NETWORKS), metavar="A,B", help=networks)
    systems = f"of {', '.join(SYSTEMS)} (default: all but the last)"
    add("--systems", type=some_of(SYSTEMS), default=list(SYSTEMS[:-1]), metavar="A,B", help=systems)
    add("--delay-ms", type=positive, default=1, help="the round trip between nodes on the delayed network (default: 1)")
    add("--rounds", type=int, help="(default: 3, or 1 with --port)")
    add("--seconds", type=positive, default=2, help="the length of one run (default: 2)")
    add("--json", metavar="FILE", help="saves every round's figures, after each load")
    add("--port", type=int, help="starts no servers, and loads the one on this port; the keys written stay")
    add("--host", default="127.0.0.1", help="the host of --port (default: %(default)s)")
    options = parser.parse_args()
    if options.rounds is None:
        options.rounds = 3 if options.port is None else 1
    if options.rounds < 1:
        parser.error("--rounds must be above 0")
    if options.port is not None and (options.kvorum or options.also):
        parser.error("--port starts no servers, so it takes neither --kvorum nor --also")
    if options.port is not None and set(options.loads) & set(GENERATED_LOADS):
        parser.error(f"--port takes none of the loads {', '.join(GENERATED_LOADS)}, which could overwrite its keys")
    if len({"Kvorum", *dict(options.also)}) != 1 + len(options.also):
        parser.error("each --also needs a name of its own, other than Kvorum")
    if not {"leader", "proxy", "spread"} & set(options.systems):
        options.networks = []
    return options
