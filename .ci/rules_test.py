"""Tests the gate's rule for noise, and the rotation's order and records."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

import noise
import rotation

ROOT = Path(__file__).resolve().parents[1]
PANIC = "\nthread 'a::b' (7) panicked at tests/a.rs:1:2:\n"
WAIT = PANIC + "within 30s: node 7001 is ready\n"
COMPARISON = PANIC + "assertion `left == right` failed\n  left: {}\n right: {}\n"
MOVED = '"MOVED 12 127.0.0.1:7002"'

# Stands in for .ci/piece. The subject of `parsing` is the file `parser`, and `broken` fails.
PIECES = """#!/usr/bin/env bash
case "$1" in
  subjects) printf '%s\\n' gate-build old 'parsing parser' broken ;;
  list) printf '%s\\n' "${@:2}" ;;
  run) echo "$2" >>ran && [ "$2" != broken ] ;;
esac
"""


class Noise(unittest.TestCase):
    def test_only_timeouts_and_elections_are_noise(self) -> None:
        for text in [
            WAIT,
            PANIC + 'answers: Os { code: 11, kind: WouldBlock, message: "Resource temporarily unavailable" }\n',
            COMPARISON.format(MOVED, '"OK"'),
            COMPARISON.format('Error("CLUSTERDOWN The cluster is down")', "Null"),
            WAIT + PANIC + "a scoped thread panicked\n",
            WAIT + PANIC + "no panic: Any { .. }\n",
        ]:
            self.assertTrue(noise.is_noise(text), text)

    def test_a_death_a_loss_or_a_wrong_reply_is_never_noise(self) -> None:
        for text in [
            "",
            PANIC + "VIOLATION: within 30s: equal digests\n",
            WAIT + "VIOLATION: node 7001 has ended with signal: 9 (SIGKILL)\n",
            WAIT + "thread 'worker' (9) panicked at crates/a.rs:1:2:\nindex out of bounds\n",
            WAIT + COMPARISON.format('"1"', '"2"'),
            COMPARISON.format('"OK"', MOVED),
            COMPARISON.format(MOVED, MOVED.replace("7002", "7003")),
            COMPARISON.format(f'["wrong", {MOVED}]', '["right", "OK"]'),
            COMPARISON.format('"7 ; CLUSTERDOWN The cluster is down"', '"8 ; OK"'),
            COMPARISON.format(MOVED, '"OK"') + "node 7001 redirects no client\n",
            PANIC + f'assertion `left == right` failed: {MOVED}\n  left: "1"\n right: "2"\n',
            PANIC + "answers: Kind(UnexpectedEof)\n",
            PANIC + "a scoped thread panicked\n",
        ]:
            self.assertFalse(noise.is_noise(text), text)

    def test_each_failed_test_gets_its_own_output(self) -> None:
        details = "\nfailures:\n\n---- a::b stdout ----\none\n---- c stdout ----\ntwo\n"
        summary = "failures:\n    a::b\n    c\n    d\n\ntest result: FAILED. 0 passed; 3 failed\n\n"
        self.assertEqual(noise.failures_in(details + summary), {"a::b": "one\n", "c": "two\n", "d": ""})
        self.assertEqual(noise.failures_in(details), {})


class Rotation(unittest.TestCase):
    def setUp(self) -> None:
        self.tree = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (self.tree / ".ci").mkdir()
        for name in ["long", "rotation.py"]:
            shutil.copy(ROOT / ".ci" / name, self.tree / ".ci")
        (self.tree / ".ci/piece").write_text(PIECES)
        (self.tree / ".ci/piece").chmod(0o755)
        (self.tree / "parser").write_text("one")
        self.git("init", "--quiet")
        self.git("add", "parser")
        self.git("-c", "user.name=test", "-c", "user.email=test@localhost", "commit", "--quiet", "--message=first")
        self.commit = self.git("rev-parse", "--short=8", "HEAD").strip()
        (self.tree / ".ci/results").write_text(
            f"old passed 2020-01-01T00:00 {self.commit} 1 3\nparsing passed 2021-01-01T00:00 {self.commit} 1 1\n"
        )

    def git(self, *words: str) -> str:
        return subprocess.check_output(["git", *words], cwd=self.tree, text=True)

    def run_long(self, *words: str, **variables: str) -> tuple[int, list[str]]:
        """The exit code, and the pieces that have run."""
        ran = self.tree / "ran"
        ran.write_text("")
        environment = {"PATH": os.environ["PATH"], **variables}
        code = subprocess.run([self.tree / ".ci/long", *words], env=environment, capture_output=True).returncode
        return code, ran.read_text().split()

    def results(self) -> dict[str, rotation.Run]:
        return rotation.parse((self.tree / ".ci/results").read_text())

    def test_the_longest_wait_comes_first_and_a_failure_stops_no_other_piece(self) -> None:
        self.assertEqual(self.run_long("next", "5"), (1, ["broken", "old", "parsing"]))
        self.assertEqual([run.result for run in self.results().values()], ["failed", "passed", "passed"])

    def test_a_changed_subject_comes_before_any_wait(self) -> None:
        (self.tree / "parser").write_text("two")
        self.assertEqual(self.run_long("next", "5")[1], ["parsing", "broken", "old"])
        self.assertEqual(self.results()["parsing"].commit, f"{self.commit}+")

    def test_a_piece_that_is_too_long_is_left_for_later(self) -> None:
        self.assertEqual(self.run_long("next", "2")[1], ["broken", "parsing"])
        self.assertEqual(self.run_long("next", "0"), (1, []))

    def test_a_run_is_remembered_with_its_seed_unless_a_variable_has_steered_it(self) -> None:
        self.assertEqual(self.run_long("--seed", "7", "old"), (0, ["old"]))
        self.assertEqual(self.run_long("--seed", "8", "old", KVORUM_SWARM_SECONDS="1"), (0, ["old"]))
        self.assertEqual(self.run_long("--seed", "9", "old", CI_PREBUILT="true"), (0, ["old"]))
        self.assertEqual((self.results()["old"].seed, self.results()["old"].commit), ("7", self.commit))

    def test_a_repeated_test_stays_on_record_and_its_second_repetition_is_a_finding(self) -> None:
        results = self.tree / ".ci/results"
        self.assertFalse(rotation.record_repeat(results, "a::b"))
        self.assertEqual(self.run_long("old"), (0, ["old"]))
        self.assertEqual([rotation.record_repeat(results, test) for test in ["a::bc", "a::b"]], [False, True])


class Declarations(unittest.TestCase):
    def test_an_empty_name_stands_for_no_piece(self) -> None:
        self.assertEqual(subprocess.run([ROOT / ".ci/piece", "list", ""], capture_output=True).returncode, 2)

    def test_a_damaged_result_is_refused(self) -> None:
        for line in ["old passed", "old pased 2020-01-01T00:00 abc 1 3", "old passed 2020-01-01T00:00 abc 1 nan"]:
            with self.assertRaisesRegex(ValueError, "line 1"):
                rotation.parse(line)

    def test_the_rotation_has_at_most_25_pieces(self) -> None:
        self.assertLessEqual(len(subprocess.check_output([ROOT / ".ci/long", "list"]).split()), 25)

    def test_every_subject_names_files_and_every_result_a_piece(self) -> None:
        lines = subprocess.check_output([ROOT / ".ci/piece", "subjects"], text=True).splitlines()
        pathspecs = {word for line in lines for word in line.split()[1:]}
        subprocess.check_output(["git", "ls-files", "--error-unmatch", "--", *pathspecs], cwd=ROOT)
        remembered = rotation.parse((ROOT / ".ci/results").read_text())
        subprocess.check_output([ROOT / ".ci/piece", "list", *remembered])


if __name__ == "__main__":
    unittest.main()
