"""The modes `loads` and `types`: processor time per request on one node."""

from functools import partial

from harness.rounds import interleave

from wide import table
from wide.report import errors, print_row, print_summary
from wide.servers import RIVALS, Servers, better_rival
from wide.target import Result, compare

TABLES = ("loads", "held_out")
# Servers whose replies differ by a greater share have probably not done the same work.
DIFFERENCE_MAX = 0.25


def differences(ours: Result, theirs: Result) -> list[str]:
    if ours.error or theirs.error:
        return []
    own, other = ours.runs[0], theirs.runs[0]
    notes = []
    # One byte is allowed for a number that has a digit more.
    if abs(own.reply_bytes - other.reply_bytes) > DIFFERENCE_MAX * other.reply_bytes + 1:
        notes.append(f"replies have {own.reply_bytes:.0f} bytes against {other.reply_bytes:.0f}")
    if abs(own.side_replies - other.side_replies) > DIFFERENCE_MAX * other.side_replies:
        notes.append(f"the side connections get {own.side_replies:.1f} replies against {other.side_replies:.1f}")
    return notes


def loads(servers: Servers) -> bool:
    options, builds = servers.options, list(servers.builds)
    ratios: dict[str, dict[str, float]] = {}
    is_sound = True
    with servers.alone() as targets:
        print_row("load", [*builds, *(f"{name} µs" for name in [*builds, *RIVALS])])
        for source in options.tables:
            for load in (load for load in table.loads(source) if options.only.search(load.name)):
                results = compare(load, targets, options.seconds, options.rounds)
                rival = better_rival(results)
                own = [results[build].over(rival) for build in builds]
                for build, ratio in zip(builds, own, strict=True):
                    ratios.setdefault(f"{source}.txt, {build}", {})[load.name] = ratio
                costs = [results[name].cost_us for name in [*builds, *RIVALS]]
                print_row(load.name, own + costs, errors(results) + differences(results["kvorum"], rival))
                is_sound &= not results["kvorum"].error
    for title, of_table in ratios.items():
        print_summary(title, of_table)
    return is_sound and bool(ratios)


def types(servers: Servers) -> bool:
    options, builds = servers.options, list(servers.builds)
    ratios: dict[str, dict[str, float]] = {}
    is_sound = True
    with servers.alone(rivals=()) as targets:
        print_row("load", [*builds, *(f"{build} µs" for build in builds), "nearest µs"], ["nearest load"])
        for load, nearest in (pair for pair in table.pairs() if options.only.search(pair[0].name)):
            slices = {
                f"{build} {each.name}": partial(target.measure, each, options.seconds)
                for build, target in targets.items()
                for each in (load, nearest)
            }
            results = {name: Result(runs) for name, runs in interleave(slices, options.rounds).items()}
            own = [results[f"{build} {load.name}"].over(results[f"{build} {nearest.name}"]) for build in builds]
            for build, ratio in zip(builds, own, strict=True):
                ratios.setdefault(f"types.txt, {build}", {})[load.name] = ratio
            costs = [results[f"{build} {load.name}"].cost_us for build in builds]
            nearest_us = results[f"kvorum {nearest.name}"].cost_us
            print_row(load.name, [*own, *costs, nearest_us], [nearest.name, *errors(results)])
            is_sound &= not errors(results)
    for title, of_table in ratios.items():
        print_summary(title, of_table)
    return is_sound and bool(ratios)
