"""Measures `kvorum backup --data-dir` against a restart, and what `--history` costs writes.

Recovery  One node is filled and killed. Its directory is then recovered to a file and restarted, in turns. A restart
          has ended when the node answers a read.
History   redis-benchmark's pipelined SETs on two clusters of three nodes, one with a history, in turns. Their logs are
          short, so that every round makes snapshots and segments obsolete.

It needs redis-cli and redis-benchmark, and takes about three minutes.
"""


import argparse
import os
import statistics
import subprocess
import time

from harness.client import cli
from harness.nodes import Launcher, Node, launcher, wait_on, wait_until_formed
from harness.options import make_parser
from harness.rounds import spread


def write(port: int, count: int, key_count: int, *flags: str) -> float:
    """Returns the SETs per second."""
    words, began = f"redis-benchmark -p {port} -t set -d 100 -P 16 -r {key_count} -n {count} -q", time.monotonic()
    subprocess.run([*words.split(), *flags], check=True, capture_output=True)
    return count / (time.monotonic() - began)


def peak_megabytes(process: subprocess.Popen[bytes]) -> float:
    """Waits for the process to end."""
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    return usage.ru_maxrss / 1024


def kill(node: Node) -> float:
    node.process.kill()
    return peak_megabytes(node.process)


def measure_recovery(options: argparse.Namespace, launch: Launcher) -> None:
    port, recoveries, restarts = options.port, [], []
    [node] = launch.kvorum(options.kvorum, port, 1)
    cli(port, "set", "probe", "there")
    write(port, options.writes, 10 * options.writes)
    key_count = int(cli(port, "dbsize"))
    kill(node)
    command = [options.kvorum, "backup", "saved.rdb", "--data-dir", str(node.place)]
    for _ in range(options.rounds):
        began, process = time.monotonic(), subprocess.Popen(command, cwd=launch.directory, stdout=subprocess.PIPE)
        peak = peak_megabytes(process)
        recoveries.append((time.monotonic() - began, peak))
        assert f"Saved {key_count:,} keys" in process.communicate()[0].decode()
        os.remove(os.path.join(launch.directory, "saved.rdb"))
        os.sync()
        began = time.monotonic()
        node.start()
        wait_until_formed([node])
        wait_on([node], lambda: "there" in cli(port, "get", "probe"), "answer a read")
        restarts.append((time.monotonic() - began, kill(node)))
    for index, unit in enumerate(("s", "MB")):
        ours, base = (statistics.median(figures[index] for figures in runs) for runs in (recoveries, restarts))
        print(f"recovery of {key_count:,} keys: {ours:.1f} {unit}, {ours / base:.2f} times a restart's {base:.1f}")


def measure_history(options: argparse.Namespace, launch: Launcher) -> None:
    flags = ["--log-bytes-max", "32mb", "--log-segment-bytes", "16mb", "--history"]
    without, keeping = options.port + 1, options.port + 4
    launch.kvorum(options.kvorum, without, 3, [*flags, "0"])
    launch.kvorum(options.kvorum, keeping, 3, [*flags, "1h"])
    ratios = []
    for number in range(2 * options.rounds + 1):
        order = (without, keeping) if number % 2 else (keeping, without)
        rates = {port: write(port, options.writes // 3, 100, "--cluster") for port in order}
        ratios.append(rates[keeping] / rates[without])
    # The first round fills the clusters.
    middle, low, high = spread(ratios[1:])
    print(f"SET with a history: {middle:.2f} of the rate without (rounds from {low:.2f} to {high:.2f})")


def main() -> None:
    parser = make_parser(__doc__, port=7660)
    parser.add_argument("--writes", type=int, default=3_000_000, help="of 100 bytes, before the recovery")
    parser.add_argument("--rounds", type=int, default=5, help="of the recovery; the history gets twice as many")
    options = parser.parse_args()
    for measure in (measure_recovery, measure_history):
        with launcher() as launch:
            measure(options, launch)


if __name__ == "__main__":
    main()
