"""The modes `interfaces` and `connections`: the same requests, sent in other ways."""

import itertools
import math
from collections.abc import Callable
from dataclasses import replace

from harness.client import LOOPBACK
from harness.nodes import HTTP_PORT_OFFSET

from wide import table
from wide.job import Mix, parse_mix, split_commands
from wide.report import errors, print_row, print_summary
from wide.servers import RIVALS, Servers, better_rival
from wide.table import Load
from wide.target import Result, Target, compare

COLUMNS = ["alone", "resp3", "multi", "lua", "tls", "leader", "all three", "proxy"]
# Commands that cannot be moved into a transaction or a script, or whose first argument is not a key.
UNWRAPPABLE = {
    *"MULTI WATCH EVAL EVAL_RO EVALSHA EVALSHA_RO FCALL FCALL_RO".split(),
    *"HELLO SELECT ACL CLIENT CONFIG INFO SCAN PUBLISH SPUBLISH".split(),
}
# Each closed connection keeps its port for a minute, so their number is limited.
CONNECT = Load("GET k", connections=4, depth=1, requests_max=4000, reconnects=True)
HTTP_HEAD = f"/api/v1/keys/k<r1000> HTTP/1.1\r\nHost: {LOOPBACK}\r\n"
# Each request of the HTTP API, and the same request in RESP.
HTTP_REQUESTS = {
    "get": (f"GET {HTTP_HEAD}\r\n", "GET k<r1000>"),
    "put": (f"PUT {HTTP_HEAD}Content-Length: 100\r\n\r\n<d100>", "SET k<r1000> <d100>"),
}


def in_script(request: str) -> str:
    calls = (["EVALSHA <sha:wrap> 1", key, name, *rest] for name, key, *rest in split_commands(request))
    return " ; ".join(" ".join(words) for words in calls)


def variants(load: Load) -> dict[str, Load]:
    """The load in RESP3, and if its commands allow that, in transactions and in scripts."""
    mix = parse_mix(load.requests)

    def wrapped(wrap: Callable[[str], str]) -> Load:
        return replace(load, requests=str(Mix(mix.greeting, [(weight, wrap(text)) for weight, text in mix.requests])))

    found = {"resp3": replace(load, requests=f"HELLO 3 => {load.requests}")}
    commands = [words for _, request in mix.requests for words in split_commands(request)]
    if all(len(words) > 1 and words[0] not in UNWRAPPABLE for words in commands):
        found |= {"multi": wrapped("MULTI ; {} ; EXEC".format), "lua": wrapped(in_script)}
    return found


def interfaces(servers: Servers) -> bool:
    options = servers.options
    ratios: dict[str, dict[str, float]] = {column: {} for column in COLUMNS}
    is_sound = True
    with servers.alone() as plain, servers.alone(has_tls=True) as secure, servers.replicated() as replicated:
        print_row("load", COLUMNS)
        for load in (load for source in options.tables for load in table.loads(source)):
            if not options.only.search(load.name):
                continue
            base = compare(load, plain | replicated, options.seconds, options.rounds)
            rival = better_rival(base)
            sides = {
                "alone": (base["kvorum"], rival),
                "leader": (base["leader"].of_first_nodes(1), rival),
                "all three": (base["leader"], rival),
                "proxy": (base["proxy"].of_first_nodes(2), rival),
            }
            for column, variant in [*variants(load).items(), ("tls", load)]:
                results = compare(variant, secure if column == "tls" else plain, options.seconds, options.rounds)
                sides[column] = (results["kvorum"], better_rival(results))
            for column, (ours, theirs) in sides.items():
                ratios[column][load.name] = ours.over(theirs)
            failures = errors({column: ours for column, (ours, theirs) in sides.items() if not theirs.error})
            print_row(load.name, [ratios[column].get(load.name, math.nan) for column in COLUMNS], failures)
            is_sound &= not failures
    for column, of_column in ratios.items():
        print_summary(column, of_column)
    return is_sound and bool(ratios["alone"])


def connections(servers: Servers) -> bool:
    options = servers.options
    failures: list[str] = []

    def measure(load: Load, targets: dict[str, Target]) -> dict[str, Result]:
        return compare(load, targets, options.seconds, options.rounds)

    def show(name: str, ours: Result, theirs: Result) -> None:
        notes = errors({"kvorum": ours, "beside": theirs})
        print_row(name, [ours.over(theirs), ours.cost_us, theirs.cost_us, f"{ours.runs[0].rate:.0f}"], notes)
        failures.extend(notes)

    print_row("load", ["ratio", "kvorum µs", "beside µs", "kvorum /s"])
    for has_tls, password in itertools.product([False, True], ["", "secret"]):
        suffix = "-tls" * has_tls + "-auth" * bool(password)
        with servers.alone(has_tls=has_tls, password=password) as targets:
            if options.only.search(name := f"connect{suffix}"):
                results = measure(CONNECT, targets)
                show(name, results["kvorum"], better_rival(results))
            node = targets["kvorum"]
            for method, (http, resp) in HTTP_REQUESTS.items():
                if password or not options.only.search(name := f"http-{method}{suffix}"):
                    continue
                # This run also leaves the fixture, which the HTTP port could not load.
                load = Load(resp, fixtures=("s100",), depth=1)
                over_resp = measure(load, {"kvorum": node})["kvorum"]
                web = replace(node, port=node.port + HTTP_PORT_OFFSET)
                show(name, measure(replace(load, requests=http, is_http=True), {"web": web})["web"], over_resp)
    with servers.alone() as targets, servers.replicated() as replicated:
        for way, target in replicated.items():
            if options.only.search(name := f"connect-{way}"):
                results = measure(CONNECT, {rival: targets[rival] for rival in RIVALS} | {way: target})
                show(name, results[way], better_rival(results))
    return not failures
