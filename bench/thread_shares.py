#!/usr/bin/env python3
"""Shows how the work of three nodes is divided among their threads, under SETs at P=1 and P=16.

Each row has a thread's share of the processor time of all three nodes. Any further flags are passed to the nodes.
"""

# mypy: allow-untyped-calls

import argparse
import os
import tempfile
from collections import Counter
from pathlib import Path

from systems import System, fill, load, start_kvorum

KEY_COUNT = 100_000


def thread_times(system: System) -> Counter[str]:
    """Nanoseconds on a processor, by thread name."""
    times: Counter[str] = Counter()
    for process in system.processes:
        for thread in Path(f"/proc/{process.pid}/task").iterdir():
            try:
                times[(thread / "comm").read_text().strip()] += int((thread / "schedstat").read_text().split()[0])
            except OSError:
                continue  # A thread for blocking work has just ended.
    return times


def measure(system: System, seconds: float) -> None:
    fill(system, KEY_COUNT)
    for pipeline in (1, 16):
        before = thread_times(system)
        result = load(system, keys=KEY_COUNT, pipeline=pipeline, seconds=seconds)
        used = thread_times(system) - before
        print(f"SET P={pipeline}: {result['rps']:,.0f} requests a second, {result['cpu_us']:.1f} µs each")
        for name, time in sorted(used.items()):
            print(f"  {name:16} {time / used.total():4.0%}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kvorum", default="target/release/kvorum", metavar="BINARY", type=os.path.abspath)
    parser.add_argument("--port", type=int, default=7690, help="the first of three consecutive ports")
    parser.add_argument("--threads", default="4", help="workers of each node")
    parser.add_argument("--seconds", type=float, default=5)
    options, flags = parser.parse_known_args()
    with tempfile.TemporaryDirectory() as directory:
        system = start_kvorum(options.kvorum, directory, options.port, ["--threads", options.threads, *flags])
        try:
            measure(system, options.seconds)
        finally:
            system.stop()


if __name__ == "__main__":
    main()
