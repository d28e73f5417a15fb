"""Scripts and transactions on one hot key beside INCR, and PUBLISH to 100 subscribers beside Valkey.

Kvorum and Valkey each run three nodes. bench/load drives every case with 50 clients on one node, without pipelining;
a MULTI block is sent in one write and counts as one request. The subscribers are on the publishers' node, and the rate
counts the messages that reach them. The cases take turns, and each ratio is the median of the rounds' ratios.
"""

import json
import statistics
import subprocess
import sys

from harness.client import cli
from harness.nodes import launcher, leader_of, pause_rebalance, wait_until_spread
from harness.options import make_parser
from harness.rounds import spread
from systems import load_binary

CLIENTS = 50
SUBSCRIBERS = 100
KEY = "hot"
# A read, a decision and a write.
SCRIPT = "if tonumber(redis.call('GET', KEYS[1])) < tonumber(ARGV[1]) then return redis.call('INCR', KEYS[1]) end"
TRANSACTION = ["MULTI", f"INCR {KEY}", f"EXPIRE {KEY} 3600", f"GET {KEY}", "EXEC"]
# A case, the case that it is compared with, and the target for their ratio.
RATIOS = [("script", "INCR", 0.7), ("MULTI", "INCR", 0.7), ("PUBLISH", "Valkey's PUBLISH", 1.0)]


def load(port: int, seconds: float, commands: list[str], subscribers: int = 0) -> dict[str, float]:
    program = [load_binary(), "--port", str(port), "--clients", str(CLIENTS)]  # type: ignore[no-untyped-call]
    program += ["--seconds", str(seconds), "--subscribers", str(subscribers)]
    program += [word for command in commands for word in ("--command", command)]
    figures: dict[str, float] = json.loads(subprocess.run(program, stdout=subprocess.PIPE, check=True).stdout)
    return figures


def request_rate(port: int, seconds: float, commands: list[str]) -> float:
    """Each request must add one to KEY."""
    cli(port, "set", KEY, "0")
    figures = load(port, seconds, commands)
    if (count := int(cli(port, "get", KEY))) < figures["requests"]:
        sys.exit(f"scripts: {commands} were answered {figures['requests']} times, and the key holds {count}")
    return figures["rps"]


def message_rate(port: int, seconds: float) -> float:
    figures = load(port, seconds, [f"PUBLISH news {'x' * 64}"], SUBSCRIBERS)
    return figures["messages"] / figures["seconds"]


def measure_round(port: int, valkey_port: int, seconds: float) -> dict[str, float]:
    sha = cli(port, "script", "load", SCRIPT).strip()
    return {
        "script": request_rate(port, seconds, [f"EVALSHA {sha} 1 {KEY} 1000000000"]),
        "INCR": request_rate(port, seconds, [f"INCR {KEY}"]),
        "MULTI": request_rate(port, seconds, TRANSACTION),
        "PUBLISH": message_rate(port, seconds),
        "Valkey's PUBLISH": message_rate(valkey_port, seconds),
    }


def main() -> None:
    parser = make_parser(__doc__, port=19200)
    parser.add_argument("--valkey", default="valkey-server")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=5, help="of each case in each round")
    given = parser.parse_args()
    load_binary()  # type: ignore[no-untyped-call]  # Built first: a compiler beside the nodes causes elections.
    rounds = []
    with launcher() as launch:
        nodes = launch.kvorum(given.kvorum, given.port, 3)
        wait_until_spread(nodes)
        valkey = launch.valkey_cluster(given.valkey, given.port + 30, 3)[0]
        pause_rebalance(given.kvorum, given.port)
        for _ in range(given.rounds):
            rounds.append(measure_round(leader_of(nodes, KEY).port, valkey.port, given.seconds))
            print(", ".join(f"{case} {rate:.0f}/s" for case, rate in rounds[-1].items()), flush=True)
    for case, base, target in RATIOS:
        ratios = [rates[case] / rates[base] for rates in rounds]
        ours, theirs = (statistics.median(rates[name] for rates in rounds) for name in (case, base))
        print(f"{case:7} {ours:8.0f}/s against {theirs:8.0f}/s of {base}: {spread(ratios)}, target {target}")


if __name__ == "__main__":
    main()
