"""A client that never retries and never reconnects, so that it hides no error."""

import socket
import ssl
from typing import Any

TIMEOUT_SECONDS = 30


class ReplyError(OSError):
    """The server replied with an error."""


class Connection:
    def __init__(self, host: str, port: int, password: str, tls: ssl.SSLContext | None = None) -> None:
        plain = socket.create_connection((host, port), TIMEOUT_SECONDS)
        self.socket = tls.wrap_socket(plain) if tls else plain
        self.replies = self.socket.makefile("rb")
        self.call("AUTH", password)

    def call(self, *words: str) -> Any:
        """The words must be ASCII."""
        self.socket.sendall((f"*{len(words)}\r\n" + "".join(f"${len(w)}\r\n{w}\r\n" for w in words)).encode("ascii"))
        return self.read_reply()

    def read_reply(self) -> Any:
        line = self.replies.readline().decode().rstrip()
        match line[:1], line[1:]:
            case "+", text:
                return text
            case ":", number:
                return int(number)
            case "$" | "*", "-1":
                return None
            case "$", size:
                return self.replies.read(int(size) + 2)[:-2].decode()
            case "*", count:
                return [self.read_reply() for _ in range(int(count))]
            case "-", text:
                raise ReplyError(text)
        raise ConnectionError(f"unexpected reply: {line}" if line else "the connection was closed")
