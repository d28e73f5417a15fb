"""Tests of rule.py, known.py and verdict.py, which need no node. `bench/sweep/run --check` runs them."""

import unittest
from collections.abc import Iterator

from sweep.known import parse
from sweep.rule import CONTROL, MB, Amounts, added_bytes_max, judge_errors
from sweep.verdict import Run, Verdict

LOAD = "SORT k BY nosort"
PARTLY_DONE = "ERR 'exec' was applied to only some of its keys; the others were refused: "


def sweep(runs: list[tuple[Amounts, Amounts]], family: str = "list", known: str = "") -> tuple[bool, int]:
    """Whether a load passes, and how often it ran. `runs` has each run's small and large job, and its last repeats."""
    verdict, run_count = Verdict("writes", parse(known)), 0

    def run_loads(loads: list[str]) -> Iterator[Run]:
        nonlocal run_count
        small, large = runs[min(run_count, len(runs) - 1)]
        run_count += 1
        yield Run(LOAD, "pipelined", is_large=False, amounts=small)
        yield Run(LOAD, "pipelined", is_large=True, amounts=large)

    verdict.judge(family, [LOAD], run_loads)
    return not verdict.findings, run_count


def times(*pairs: tuple[float, float]) -> list[tuple[Amounts, Amounts]]:
    return [({"time": small}, {"time": large}) for small, large in pairs]


class Rule(unittest.TestCase):
    def test_each_cost_passes_at_its_bound_and_fails_above_it(self) -> None:
        for measure, small, large_max in [
            ("time", 10, 500),
            ("time", 0.1, 100),
            ("entries", 20, 1000),
            ("entries", 1, 500),
            ("loans", 0, 500),
            ("disk-reads", 0, 50_000),
            ("disk-reads", 2000, 100_000),
            ("stretch", 0, 50),
            ("bounded-time", 0, 50),
            ("elections", 0, 0),
        ]:
            with self.subTest(measure=measure, small=small):
                self.assertEqual(sweep([({measure: small}, {measure: large_max})]), (True, 1))
                self.assertEqual(sweep([({measure: small}, {measure: large_max + 1})]), (False, 3))

    def test_a_stretch_counts_in_the_small_job_too(self) -> None:
        self.assertEqual(sweep([({"stretch": 51}, {"stretch": 1})]), (False, 3))

    def test_the_least_of_three_runs_is_judged(self) -> None:
        self.assertEqual(sweep(times((10, 900), (10, 300))), (True, 2))
        self.assertEqual(sweep(times((10, 900), (10, 900), (10, 300))), (True, 3))
        self.assertEqual(sweep(times((10, 900), (10, 900), (10, 900), (10, 300))), (False, 3))

    def test_a_slow_repetition_of_the_small_job_excuses_nothing(self) -> None:
        self.assertEqual(sweep(times((10, 900), (90, 900))), (False, 3))

    def test_a_count_is_judged_by_the_run_with_the_least_growth(self) -> None:
        runs: list[tuple[Amounts, Amounts]] = [({"entries": small}, {"entries": 900}) for small in (10, 90)]
        self.assertEqual(sweep(runs), (True, 2))

    def test_a_fault_counts_although_the_repetition_has_none(self) -> None:
        runs = iter([Run(LOAD, "", True, {"stretch": 99}, ["above 215 MB"]), Run(LOAD, "", True, {"stretch": 1})])
        verdict = Verdict("writes", {})
        verdict.judge("list", [LOAD], lambda _: [next(runs)])
        self.assertEqual([finding.split(": ")[-1] for finding in verdict.findings], ["above 215 MB"])

    def test_a_control_passes_only_if_its_time_fails_in_all_runs(self) -> None:
        self.assertEqual(sweep(times((10, 1000)), CONTROL), (True, 3))
        self.assertEqual(sweep(times((10, 1000), (10, 1000), (10, 500)), CONTROL), (False, 3))
        self.assertEqual(sweep([({"time": 10}, {"time": 1000, "stretch": 51})], CONTROL), (False, 3))

    def test_only_documented_refusals_pass(self) -> None:
        self.assertFalse(judge_errors(["OOM command not allowed", "EXECABORT discarded", PARTLY_DONE + "OOM command"]))
        for error in ("ERR syntax error", PARTLY_DONE + "CLUSTERDOWN no leader"):
            self.assertEqual(judge_errors(["OOM command not allowed", error]), [error])


class KnownCosts(unittest.TestCase):
    def test_a_listed_cost_fails_only_when_it_has_grown_by_a_quarter(self) -> None:
        known = f"# A comment.\n\nwrites time 80 list {LOAD}"
        self.assertEqual(sweep(times((10, 1000)), known=known), (True, 1))
        self.assertEqual(sweep(times((10, 1001)), known=known), (False, 3))

    def test_an_entry_excuses_no_other_measure_and_no_other_load(self) -> None:
        for known in (f"writes stretch 80 list {LOAD}", "writes time 80 list SORT k STORE c{i}"):
            self.assertEqual(sweep(times((10, 600)), known=known), (False, 3))

    def test_an_entry_for_single_requests_does_not_excuse_a_pipeline(self) -> None:
        verdict = Verdict("writes", parse(f"writes time/one-by-one 80 list {LOAD}"))
        listed = [verdict.listed("list", LOAD, way).get("time") for way in ("pipelined", "one by one")]
        self.assertEqual(listed, [None, 80])

    def test_a_read_may_add_a_quarter_more_memory_than_is_listed(self) -> None:
        (listed,) = parse("reads added 40 string GET k").values()
        self.assertEqual([added_bytes_max(MB, known) // MB for known in ({}, listed)], [35, 50])

    def test_a_wrong_list_is_refused(self) -> None:
        entry = f"writes time 80 list {LOAD}\n"
        for text, reason in [
            (entry * 11, "at most 10"),
            (entry * 2, "repeats"),
            ("writes time 80 list SORT nothing", "names no load"),
            (f"reads time 80 list {LOAD}", "names no load"),
            (f"writes time 80 hash {LOAD}", "names no load"),
            (f"writes memory 300 list {LOAD}", "no measure"),
            (f"writes added 300 list {LOAD}", "no measure"),
            (f"writes elections 1 list {LOAD}", "no measure"),
            ("writes time 99 control LINSERT k BEFORE none x", "no measure"),
            (f"writes time 50 list {LOAD}", "above the bound"),
            (f"writes time inf list {LOAD}", "above the bound"),
            (f"writes time list {LOAD}", "is not SWEEP"),
        ]:
            with self.subTest(text=text), self.assertRaisesRegex(ValueError, reason):
                parse(text)
