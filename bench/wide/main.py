"""Every family of commands on one node in memory, beside Valkey and Redis. Above 1, a ratio is against Kvorum.

loads        Processor time per request, over that of the better rival. Each table has its own geometric mean.
types        JSON, search, sketches and time series, over the nearest load of core commands on Kvorum itself.
memory       Resident bytes per element, over those of the better rival. "used" is by the server's used_memory.
interfaces   The loads in RESP3, in transactions, in scripts and over TLS, beside the rivals in the same way. Three
             columns set three nodes beside a lone rival: the leader's time, all nodes' time, and that of a proxy and
             the leader. Choose the loads with --only.
connections  A connection for each request, beside the better rival, and the HTTP API, beside RESP on Kvorum.

The servers take turns in each round. The first server runs a load for --seconds, and the others get as many requests
but at most three times as long. The exit status is 1 if Kvorum answered with an error, or if --only matched nothing.
"""

import re
import resource
import shlex
import signal
import sys
import tempfile
from pathlib import Path

from harness.options import make_parser, program

from wide.interfaces import connections, interfaces
from wide.memory import memory
from wide.servers import Servers, build_generator, make_certificates
from wide.speed import TABLES, loads, types

MODES = {"loads": loads, "types": types, "memory": memory, "interfaces": interfaces, "connections": connections}
MODES_WITH_TLS = ("interfaces", "connections")
# Enough for the load with the most connections.
OPEN_FILES = 16384


def main() -> None:
    parser = make_parser(__doc__, port=19600)
    parser.prog = "bench/run wide"
    parser.add_argument("mode", nargs="?", choices=MODES, default="loads", help="default: %(default)s")
    parser.add_argument("--before", type=program, help="a second build of Kvorum, for loads, types and memory")
    parser.add_argument("--valkey-server", type=program, help="default: the one on PATH")
    parser.add_argument("--redis-server", type=program, help="default: the one on PATH")
    parser.add_argument("--only", type=re.compile, default="", metavar="REGEX", help="chooses loads by their names")
    parser.add_argument("--tables", nargs="+", choices=TABLES, default=TABLES, help="default: both")
    parser.add_argument("--seconds", type=float, default=0.25, help="of each load; default: %(default)s")
    parser.add_argument("--rounds", type=int, default=1, help="the median counts; default: %(default)s")
    parser.add_argument("--flags", type=shlex.split, default="", help="for Kvorum's nodes, as in --flags='--threads 1'")
    options = parser.parse_args()
    if options.rounds < 1 or options.seconds < 0.001:
        parser.error("--rounds must be at least 1, and --seconds at least 0.001")
    if options.before and options.mode in MODES_WITH_TLS:
        parser.error(f"the mode {options.mode} measures one build")

    # An exit stops the servers, which the signal's default action would leave running.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(OPEN_FILES, files_max), files_max))
    with tempfile.TemporaryDirectory(prefix="kvorum-wide-") as name:
        directory = Path(name)
        if options.mode in MODES_WITH_TLS:
            build_generator(directory, "-DWITH_TLS", "-lssl", "-lcrypto")
            make_certificates(directory)
        else:
            build_generator(directory)
        sys.exit(0 if MODES[options.mode](Servers(options, directory)) else 1)


if __name__ == "__main__":
    main()
