"""Tests the choice of suites: `python3 .ci/suites_test.py`, in the root of the repository."""

import os
import tempfile
import unittest
from contextlib import chdir
from pathlib import Path
from unittest.mock import patch

import suites

_, SUITES = suites.read()
NUMBERS = range(len(suites.turns(SUITES)))


def due(number: int, *files: str) -> list[str]:
    return [suite.name for suite in suites.due(SUITES, [*files], number)]


def commit(file: str, hour: int) -> None:
    Path(file).touch()
    suites.git("add", file)
    with patch.dict(os.environ, GIT_COMMITTER_DATE=f"2026-01-01T{hour:02}:00:00Z"):
        suites.git("-c", "user.name=test", "-c", "user.email=test@knot.invalid", "commit", "--quiet", "--message", file)


class Choice(unittest.TestCase):
    def test_each_suite_has_one_turn(self) -> None:
        chosen = [name for number in NUMBERS for name in due(number, "README.md")]
        self.assertCountEqual(chosen, [suite.name for suite in SUITES])

    def test_no_change_makes_a_run_longer_than_a_turn(self) -> None:
        for files in [[], suites.all_files()]:
            for number in NUMBERS:
                chosen = suites.due(SUITES, files, number)
                self.assertTrue(len(chosen) == 1 or sum(suite.seconds for suite in chosen) <= suites.TURN_SECONDS)

    def test_consecutive_turns_share_the_tests_that_run_often(self) -> None:
        tests = [suites.Test(f"area::test_{n}", "program", Path(), runs_often=True) for n in range(23)]
        often = suites.Suite("often", seconds=0, members=tests)
        parts = [suites.part_of(often, 1234 + n).members for n in range(suites.PARTS)]
        self.assertCountEqual([test for part in parts for test in part], tests)
        self.assertLessEqual(max(map(len, parts)) - min(map(len, parts)), 1)

    def test_a_changed_driver_comes_first(self) -> None:
        for number in NUMBERS:
            self.assertEqual(due(number, "knot-server/spaces/drivers/src/nomad/job.rs")[0], "nomad")

    def test_each_driver_has_files(self) -> None:
        files = suites.all_files()
        self.assertEqual([suite.name for suite in SUITES if suite.driver and not suite.drives(files)], [])

    @patch.dict(os.environ, KNOT_BASE="", GIT_CONFIG_GLOBAL="/dev/null")
    def test_without_its_base_everything_has_changed(self) -> None:
        with tempfile.TemporaryDirectory() as full, tempfile.TemporaryDirectory() as shallow, chdir(full):
            suites.git("init", "--quiet", "--initial-branch", "main")
            commit("old", 1)
            commit("new", 9)
            Path("untracked").touch()
            self.assertEqual(suites.changed_files(), ["new", "untracked"])
            with patch.dict(os.environ, KNOT_BASE="HEAD"):
                self.assertEqual(suites.changed_files(), ["untracked"])
            suites.git("clone", "--quiet", "--depth", "1", f"file://{full}", shallow)
            for base in ["", "0" * 40, *suites.git("rev-parse", "HEAD~")]:
                with chdir(shallow), patch.dict(os.environ, KNOT_BASE=base):
                    self.assertEqual(suites.changed_files(), ["new", "old"])


if __name__ == "__main__":
    unittest.main()
