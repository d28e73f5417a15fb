"""Compares the writes of three Kvorum nodes with those of three etcd nodes and of one Kvrocks that syncs each write.

Every system acknowledges a write of 64 bytes only when it is synced, Kvorum and etcd at two nodes. Clients connect to
the leader. bench/load sends SETs of 100,000 keys. h2load sends etcd's Put over gRPC, with as many streams on each
connection as the pipeline is deep. It always names one key, for which etcd stores a new revision each time.
"""

import json
import shutil
import statistics
import subprocess
import sys
import time
import urllib.request
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from harness.client import LOOPBACK, ask
from harness.nodes import HTTP_PORT_OFFSET, PEER_PORT_OFFSET, Launcher, launcher, wait_on
from harness.options import make_parser, program
from harness.programs import identify
from harness.rounds import interleave, print_table, ratio
from systems import load_binary

KEY, VALUE = b"key:000000000000", b"x" * 64
# Time for a system's background work, before the next system's run.
REST_SECONDS = 0.5
# The environment's proxy must not be asked for a server on loopback.
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Load(NamedTuple):
    clients: int
    depth: int


LOADS = {"1 client": Load(1, 1), "50 clients": Load(50, 1), "50 clients, P=16": Load(50, 16)}


def start_kvorum(launch: Launcher, binary: str, port: int) -> int:
    """Returns the leader's port."""
    nodes = launch.kvorum(binary, port, 3, ["--cluster-enabled", "no"])
    return next(node.port for node in nodes if "role=leader" in ask(node.port, "INFO everything"))


def start_kvrocks(launch: Launcher, binary: str, port: int) -> int:
    launch.place(port).mkdir()
    node = launch.spawn([binary, "--dir", str(launch.place(port)), "--rocksdb.write_options.sync", "yes"], port)
    wait_on([node], lambda: bool(ask(port, "PING")), "answer")
    return port


def etcd_status(port: int) -> dict[str, Any]:
    try:
        with HTTP.open(f"http://{LOOPBACK}:{port}/v3/maintenance/status", b"{}", timeout=5) as response:
            status: dict[str, Any] = json.load(response)
    except OSError as error:
        raise ConnectionError(error) from error
    return status


def start_etcd(launch: Launcher, binary: str, port: int) -> int:
    """Returns the leader's port."""
    peers = {own: f"http://{LOOPBACK}:{own + PEER_PORT_OFFSET}" for own in range(port, port + 3)}
    members = ",".join(f"{own}={url}" for own, url in peers.items())
    nodes = []
    for own, peer in peers.items():
        client = f"http://{LOOPBACK}:{own}"
        flags = f"--name {own} --initial-cluster {members} --initial-advertise-peer-urls {peer}"
        flags += f" --listen-peer-urls {peer} --listen-client-urls {client} --advertise-client-urls {client}"
        nodes.append(launch.run([binary, *flags.split(), "--data-dir", str(launch.place(own))], own))

    def leaders() -> list[int]:
        statuses = {own: etcd_status(own) for own in peers}
        return [own for own, status in statuses.items() if status.get("leader") == status["header"]["member_id"]]

    wait_on(nodes, lambda: bool(leaders()), "elect a leader")
    return leaders()[0]


def send_sets(port: int, load: Load, seconds: int) -> float:
    time.sleep(REST_SECONDS)
    flags = f"--host {LOOPBACK} --port {port} --clients {load.clients} --pipeline {load.depth} --seconds {seconds}"
    generator = load_binary()  # type: ignore[no-untyped-call]
    report = json.loads(subprocess.run([generator, *flags.split()], check=True, capture_output=True).stdout)
    if report["failed"]:
        sys.exit(f"bench: {report['failed']} SETs failed: {report['failure']}")
    return float(report["rps"])


def send_puts(port: int, load: Load, seconds: int, body: Path) -> float:
    """A failed gRPC call has the HTTP status 200 too, so the writes are counted by etcd's revision."""
    time.sleep(REST_SECONDS)
    flags = f"-c {load.clients} -m {load.depth} -D {seconds} -H content-type:application/grpc -H te:trailers"
    command = ["h2load", *flags.split(), "-d", str(body), f"http://{LOOPBACK}:{port}/etcdserverpb.KV/Put"]
    before = int(etcd_status(port)["header"]["revision"])
    subprocess.run(command, check=True, capture_output=True)
    if (count := int(etcd_status(port)["header"]["revision"]) - before) == 0:
        sys.exit("bench: etcd has stored nothing")
    return count / seconds


def put_request() -> bytes:
    """A gRPC frame with a PutRequest, whose first two fields are the key and the value."""
    message = bytes([0x0A, len(KEY)]) + KEY + bytes([0x12, len(VALUE)]) + VALUE
    return b"\0" + len(message).to_bytes(4, "big") + message


def main() -> None:
    parser = make_parser(__doc__, port=7860)
    for name in ("etcd", "kvrocks"):
        parser.add_argument(f"--{name}", type=program, default=name, help="default: the one on PATH")
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    parser.add_argument("--seconds", type=int, default=2, help="of one run; default: %(default)s")
    options = parser.parse_args()
    if not shutil.which("h2load"):
        sys.exit("bench: needs h2load on PATH, which Debian has in nghttp2-client")
    print(*(identify(binary).version for binary in (options.kvorum, options.etcd, options.kvrocks)), sep="; ")
    rows = []
    with launcher() as launch:
        body = Path(launch.directory, "put")
        body.write_bytes(put_request())
        ports = (options.port + number * (HTTP_PORT_OFFSET + PEER_PORT_OFFSET) for number in range(3))
        senders = {
            "Kvorum": partial(send_sets, start_kvorum(launch, options.kvorum, next(ports))),
            "etcd": partial(send_puts, start_etcd(launch, options.etcd, next(ports)), body=body),
            "Kvrocks": partial(send_sets, start_kvrocks(launch, options.kvrocks, next(ports))),
        }
        for title, load in LOADS.items():
            slices = {name: partial(send, load, options.seconds) for name, send in senders.items()}
            rates = interleave(slices, options.rounds)
            medians = [f"{statistics.median(own):,.0f}" for own in rates.values()]
            rows.append([title, *medians, *(str(ratio(rates["Kvorum"], rates[name])) for name in ("etcd", "Kvrocks"))])
    print_table(["Writes/s", *senders, "Kvorum to etcd", "Kvorum to Kvrocks"], rows)


if __name__ == "__main__":
    main()
