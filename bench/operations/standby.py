"""Measures a standby behind a round trip of 40 ms: its lag, its cost to the source, and a planned promotion.

redis-benchmark finds the highest rate of pipelined SETs without a standby. A paced client writes at half of that rate
during each measurement.

Cost        The processor time per SET of two equal sources in turns, of which one has a standby.
Lag         From the source's reply to a probe's write until a reader sees it at the standby, and as reported.
Promotion   From a client's last acknowledged write at the old source to its first at the new one.

It needs redis-benchmark, and takes about three minutes. Both regions share this machine's processors and disk.
"""

import asyncio
import math
import multiprocessing
import random
import socket
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial

from harness.client import LOOPBACK, ask, connect, encode, exchange
from harness.nodes import MB, WAIT_SECONDS_MAX, Launcher, Node, launcher
from harness.options import make_parser
from harness.rounds import interleave, print_table, ratio, spread
from harness.standby import catch_up, lag_seconds, url_of

ROUND_TRIP_SECONDS = 0.04
FLAGS = ["--cluster-enabled", "no"]
KEY_COUNT = 100_000
VALUE_BYTES = 64
CONNECTION_COUNT = 50
# The paced client sends one pipeline in this time. A shorter time would cost it more of the shared processors.
TICK_SECONDS = 0.002
PROBE_SECONDS = 0.005
STATUS_SECONDS = 0.11
PROMOTION_SECONDS_MAX = 40
OK = b"+OK\r\n"


async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """The link awaits each answer, so the delayed bytes need no limit."""
    later = partial(asyncio.get_running_loop().call_later, ROUND_TRIP_SECONDS / 2)
    with suppress(ConnectionError):
        while chunk := await reader.read(MB):
            later(partial(writer.write, chunk))
    later(writer.close)


def relay(listener: socket.socket, port: int) -> None:
    async def join(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        far_reader, far_writer = await asyncio.open_connection(LOOPBACK, port, limit=MB)
        await asyncio.gather(carry(reader, far_writer), carry(far_reader, writer))

    async def serve() -> None:
        await (await asyncio.start_server(join, sock=listener, limit=MB)).serve_forever()

    asyncio.run(serve())


def distant_url(launch: Launcher, node: Node) -> str:
    """Starts a relay to the node, in a process of its own so that the clients' threads do not delay it."""
    with socket.create_server((LOOPBACK, 0)) as listener:
        process = multiprocessing.Process(target=relay, args=(listener, node.port))
        process.start()
        launch.stack.callback(process.kill)
        return url_of([listener.getsockname()[1]])


def leader(nodes: list[Node]) -> Node:
    return next(node for node in nodes if "role=leader" in ask(node.port, "INFO"))


def highest_rate(node: Node, count: int) -> float:
    flags = f"-h {LOOPBACK} -p {node.port} -t set -c {CONNECTION_COUNT} -P 16 -d {VALUE_BYTES} -r {KEY_COUNT}"
    printed = subprocess.check_output(["redis-benchmark", *flags.split(), "-n", str(count), "--csv"], text=True)
    return float(printed.splitlines()[-1].split(",")[1].strip('"'))


class Load:
    """The SETs of redis-benchmark, at a steady rate."""

    def __init__(self, rate: float) -> None:
        self.rate, self.depth = rate, math.ceil(rate * TICK_SECONDS)
        sets = [encode(b"SET", b"key:%012d" % key, b"v" * VALUE_BYTES) for key in range(KEY_COUNT)]
        self.pipelines = [b"".join(random.choices(sets, k=self.depth)) for _ in range(KEY_COUNT // self.depth)]

    def run(self, node: Node, seconds: float) -> int:
        """Returns the number of SETs. Raises ConnectionError at the first that is refused."""
        with ExitStack() as stack:
            connections = [stack.enter_context(connect(node.port)) for _ in range(CONNECTION_COUNT)]
            began, sent = time.monotonic(), 0
            while (elapsed := time.monotonic() - began) < seconds:
                time.sleep(max(0.0, sent * self.depth / self.rate - elapsed))
                connection = connections[sent % CONNECTION_COUNT]
                if sent >= CONNECTION_COUNT:
                    self.check_replies(connection)
                connection.sendall(random.choice(self.pipelines))
                sent += 1
            for connection in connections[:sent]:
                self.check_replies(connection)
        return sent * self.depth

    def check_replies(self, connection: socket.socket) -> None:
        if (replies := exchange(connection, b"", self.depth)) != OK * self.depth:
            raise ConnectionError(f"a SET was answered with {replies.replace(OK, b'')[:100]!r}")


def cost(load: Load, source: list[Node], standby: Node | None, seconds: float) -> tuple[float, float]:
    """The microseconds per SET of all the source's nodes until the standby has the SETs, and the rate reached."""
    before = sum(node.cpu_seconds() for node in source)
    count = load.run(leader(source), seconds)
    if standby:
        catch_up(standby)
    return (sum(node.cpu_seconds() for node in source) - before) / count * 1e6, count / seconds


def write_probes(source: Node, seconds: float) -> list[float]:
    """Appends single bytes to the probe, and returns when each was acknowledged."""
    times, end = [], time.monotonic() + seconds
    with connect(source.port) as connection:
        while time.monotonic() < end:
            if not (reply := exchange(connection, encode(b"APPEND", b"probe", b"x"), 1)).startswith(b":"):
                raise ConnectionError(f"a probe was answered with {reply!r}")
            times.append(time.monotonic())
            time.sleep(4 * PROBE_SECONDS)
    return times


def measure_lag(load: Load, source: Node, standby: Node, seconds: float) -> dict[str, list[float]]:
    seen: list[float] = []
    reported: list[float] = []
    with ThreadPoolExecutor() as pool, connect(standby.port) as reader:
        count, probes = pool.submit(load.run, source, seconds), pool.submit(write_probes, source, seconds)
        began = time.monotonic()
        while not probes.done() or len(seen) < len(probes.result()):
            # A standby that is copied again answers with an error.
            if (reply := exchange(reader, encode(b"STRLEN", b"probe"), 1)).startswith(b":"):
                seen += [time.monotonic()] * (int(reply[1:]) - len(seen))
            if (elapsed := time.monotonic() - began) > len(reported) * STATUS_SECONDS:
                reported.append(lag_seconds(standby))
            if elapsed > seconds + WAIT_SECONDS_MAX:
                sys.exit("bench: the probes have not reached the standby")
            time.sleep(PROBE_SECONDS)
    lags = [arrived - written for arrived, written in zip(seen, probes.result(), strict=True)]
    return {f"Lag of a probe, at {count.result() / seconds:.0f} SETs/s": lags, "Reported lag": reported}


def longest_refusal(old: Node, new: Node) -> float:
    """Writes at `old`, and tries `new` too after each refusal, until `new` takes a write."""
    request, last = encode(b"SET", b"writer", b"1"), time.monotonic()
    deadline = last + PROMOTION_SECONDS_MAX
    with connect(old.port) as at_old, connect(new.port) as at_new:
        while time.monotonic() < deadline:
            if exchange(at_old, request, 1) == OK:
                last = time.monotonic()
            elif exchange(at_new, request, 1) == OK:
                return time.monotonic() - last
            time.sleep(PROBE_SECONDS)
    sys.exit("bench: the promotion has not ended")


def promote(load: Load, old: Node, new: Node, way_back: str) -> float:
    with ThreadPoolExecutor() as pool:
        # The load ends with its first refusal.
        pool.submit(load.run, old, PROMOTION_SECONDS_MAX)
        refusal = pool.submit(longest_refusal, old, new)
        time.sleep(1)
        ask(new.port, f"STANDBY PROMOTE {way_back}")
    seconds = refusal.result()
    catch_up(old)
    return seconds


def percentiles(seconds: list[float]) -> list[str]:
    return [f"{sorted(seconds)[math.ceil(len(seconds) * part) - 1] * 1000:.0f}" for part in (0.5, 0.99, 1)]


def main() -> None:
    parser = make_parser(__doc__, port=7700)
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1, help="in each cluster [1]")
    parser.add_argument("--rounds", type=int, default=7, help="of the cost, and of promotions [7]")
    parser.add_argument("--seconds", type=float, default=5, help="of one round; the lag takes as long as all [5]")
    options = parser.parse_args()
    if options.rounds < 1 or options.seconds <= 0:
        parser.error("--rounds and --seconds must be positive")
    with launcher() as launch:
        alone, source = (launch.kvorum(options.kvorum, options.port + at, options.nodes, FLAGS) for at in (0, 3))
        count = int(highest_rate(leader(alone), KEY_COUNT // 2) * options.seconds)
        rate = statistics.mean(highest_rate(leader(nodes), count) for nodes in (alone, source))
        print(f"Highest rate: {rate:.0f} SETs/s\n", flush=True)
        load, source_url = Load(rate / 2), distant_url(launch, source[0])
        standby = launch.kvorum(options.kvorum, options.port + 6, options.nodes, [*FLAGS, "--standby-of", source_url])
        standby_url = distant_url(launch, standby[0])
        catch_up(standby[0])

        slices = {
            "With a standby": partial(cost, load, source, standby[0], options.seconds),
            "Without": partial(cost, load, alone, None, options.seconds),
        }
        costs = {name: list(zip(*runs, strict=True)) for name, runs in interleave(slices, options.rounds).items()}
        rows = [[name, str(spread(times)), f"{min(rates):.0f}"] for name, (times, rates) in costs.items()]
        rows.append(["Ratio", str(ratio(*(times for times, _ in costs.values()))), ""])
        print_table(["Source", "CPU µs per SET", "Lowest SETs/s"], rows)

        waits = measure_lag(load, leader(source), leader(standby), options.rounds * options.seconds)
        for _ in range(options.rounds):
            refused = promote(load, leader(source), leader(standby), standby_url)
            waits.setdefault("Writes refused by a promotion", []).append(refused)
            source, standby, source_url, standby_url = standby, source, standby_url, source_url
        print_table(["ms", "p50", "p99", "Highest"], [[name, *percentiles(each)] for name, each in waits.items()])


if __name__ == "__main__":
    main()
