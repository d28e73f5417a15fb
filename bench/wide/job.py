"""Turns the notation of loads.txt into the roles that client.c reads. That file describes their format."""

import itertools
import re
from collections.abc import Callable, Iterator
from typing import NamedTuple

from wide import table

# Sends one command to the server that the job is for, and returns its reply.
Call = Callable[..., bytes]


class Piece(NamedTuple):
    """A part of a request that the load generator makes anew each time. Constant parts are plain bytes."""

    kind: str
    a: int = 0
    b: int = 0
    c: int = 0


class Mix(NamedTuple):
    """What one kind of connection sends. Each request has a weight."""

    greeting: str
    requests: list[tuple[int, str]]

    def __str__(self) -> str:
        return f"{self.greeting} => " + " || ".join(f"{weight}x {text}" for weight, text in self.requests)


def parse_mix(text: str) -> Mix:
    *greetings, rest = re.split(r" =>(?: |$)", text)
    requests = []
    for request in filter(None, rest.split(" || ")):
        weight = re.match(r"(\d+)x ", request)
        requests.append((int(weight[1]), request[weight.end() :]) if weight else (1, request))
    return Mix(" ; ".join(greetings), requests)


def split_commands(request: str) -> list[list[str]]:
    def repeat(match: re.Match[str]) -> str:
        return " ".join(match[2].replace("#i", str(index)) for index in range(int(match[1])))

    written_out = re.sub(r"(\d+)\*\( (.*?) \)(?= |$)", repeat, request)
    return [words for command in written_out.split(" ;") if (words := command.split())]


def parse_placeholder(text: str, call: Call) -> Piece | bytes:
    match text.split(":", 1):
        case ["_"]:
            return b" "
        case ["lua", name]:
            return table.scripts()[name].encode()
        case ["sha", name]:
            return call("SCRIPT", "LOAD", table.scripts()[name])
        case ["dump", key]:
            return call("DUMP", key)
    if serial := re.fullmatch(r"s(?:\*(\d+))?((?:\+\d+)*)(?:%(\d+))?", text):
        return Piece("s", int(serial[1] or 1), sum(map(int, re.findall(r"\d+", serial[2]))), int(serial[3] or 0))
    if number := re.fullmatch(r"([rkcv])(\d+)(?:\+(\d+))?", text):
        return Piece(number[1], int(number[2]), int(number[3] or 0))
    if span := re.fullmatch(r"([df])(\d+)(?:-(\d+))?", text):
        return Piece(span[1], int(span[2]), int(span[3] or span[2]))
    raise ValueError(f"<{text}> is not a placeholder")


def parse_word(word: str, call: Call) -> list[Piece | bytes]:
    parts = enumerate(re.split(r"<([^<>]+)>", word))
    return [parse_placeholder(part, call) if index % 2 else part.encode() for index, part in parts if part]


def resp_pieces(commands: list[list[str]], call: Call) -> Iterator[Piece | bytes]:
    for words in commands:
        yield b"*%d\r\n" % len(words)
        for word in words:
            pieces = parse_word(word, call)
            constants = [piece for piece in pieces if isinstance(piece, bytes)]
            if len(constants) == len(pieces):
                yield b"$%d\r\n%b\r\n" % (sum(map(len, constants)), b"".join(constants))
            else:
                yield from [Piece("("), *pieces, Piece(")")]


def encode_request(weight: int, reply_count: int, pieces: list[Piece | bytes]) -> bytes:
    encoded = []
    for _, run in itertools.groupby(pieces, type):
        neighbours = list(run)
        if text := b"".join(piece for piece in neighbours if isinstance(piece, bytes)):
            encoded.append(b"%d %d 0 0 %b" % (ord("t"), len(text), text))
        encoded += [b"%d %d %d %d" % (ord(each.kind), *each[1:]) for each in neighbours if isinstance(each, Piece)]
    return b" ".join([b"%d %d %d" % (weight, reply_count, len(encoded)), *encoded])


def encode_role(connections: int, depth: int, text: str, call: Call) -> bytes:
    mix = parse_mix(text)
    encoded = [b"%d %d %d" % (connections, depth, len(mix.requests))]
    for weight, request in [(1, mix.greeting), *mix.requests]:
        commands = split_commands(request)
        encoded.append(encode_request(weight, len(commands), list(resp_pieces(commands, call))))
    return b" ".join(encoded)


def encode_http_role(connections: int, request: str, call: Call) -> bytes:
    """`request` is the whole text of one HTTP request."""
    no_greeting = encode_request(1, 0, [])
    return b"%d 1 1 %b %b" % (connections, no_greeting, encode_request(1, 1, parse_word(request, call)))
