"""Requests to a server, over a socket or through redis-cli."""

import itertools
import socket
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterable

LOOPBACK = "127.0.0.1"
KEY_SLOTS = 16384
SILENT_SECONDS_MAX = 60


def encode(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join([b"$%d\r\n%b\r\n" % (len(word), word) for word in words])


def connect(port: int, host: str = LOOPBACK) -> socket.socket:
    return socket.create_connection((host, port), SILENT_SECONDS_MAX)


def ask(port: int, command: str, *more: str, host: str = LOOPBACK) -> str:
    """For commands whose reply is a string. `more` are words with spaces. An error reply raises ConnectionError."""
    with connect(port, host) as connection, connection.makefile("rb") as replies:
        connection.sendall(encode(*command.encode().split(), *map(str.encode, more)))
        line = replies.readline()
        if line.startswith(b"$"):
            return replies.read(int(line[1:])).decode()
        if line.startswith(b"+"):
            return line[1:].decode().strip()
        raise ConnectionError(f"port {port} answered {command} with {line!r}")


def cli(port: int, *words: str) -> str:
    """What redis-cli prints for any reply, errors included. Empty if the server is down."""
    command = ["redis-cli", "-h", LOOPBACK, "-p", str(port), *words]
    return subprocess.run(command, capture_output=True, text=True, timeout=SILENT_SECONDS_MAX).stdout


def info(port: int, section: str = "everything") -> dict[str, str]:
    return dict(line.split(":", 1) for line in ask(port, "INFO", section).splitlines() if ":" in line)


def key_slots(port: int) -> dict[int, list[int]]:
    """The key slots of each port that serves any, as the server at `port` knows them."""
    served: dict[int, list[int]] = defaultdict(list)
    for fields in (line.split() for line in ask(port, "CLUSTER NODES").splitlines()):
        owner = int(fields[1].split("@")[0].rsplit(":", 1)[1])
        for ends in (field.split("-") for field in fields[8:] if field[0].isdigit()):
            served[owner] += range(int(ends[0]), int(ends[-1]) + 1)
    return served


def exchange(connection: socket.socket, requests: bytes, count: int) -> bytes:
    """The replies must be one line each."""
    connection.sendall(requests)
    replies = b""
    while replies.count(b"\n") < count:
        more = connection.recv(1 << 16)
        if not more:
            raise ConnectionResetError("the node closed the connection")
        replies += more
    return replies


def send_all(port: int, requests: Iterable[bytes]) -> None:
    """The replies must be one line each. An error ends the program."""
    remaining = iter(requests)
    with connect(port) as connection:
        while batch := list(itertools.islice(remaining, 500)):
            if b"-" in (replies := exchange(connection, b"".join(batch), len(batch))):
                sys.exit(f"bench: {replies[replies.index(b'-') :][:100]!r}")
