"""Tests the choice of suites: `python3 .ci/suites_test.py`, in the root of the repository."""

import os
import tempfile
import unittest
from contextlib import chdir
from pathlib import Path
from unittest.mock import patch

import suites

SUITES = suites.read()


def selected(*files: str) -> list[str]:
    return [suite.name for suite, reason in suites.due(SUITES, [*files], 0) if reason != "has its turn"]


def commit(file: str, hour: int) -> None:
    Path(file).touch()
    suites.git("add", file)
    with patch.dict(os.environ, GIT_COMMITTER_DATE=f"2026-01-01T{hour:02}:00:00Z"):
        suites.git("-c", "user.name=test", "-c", "user.email=test@knot.invalid", "commit", "--quiet", "--message", file)


class Choice(unittest.TestCase):
    def test_only_prose_selects_nothing(self) -> None:
        untested = [file for file in suites.all_files() if not selected(file)]
        self.assertIn("README.md", untested)
        self.assertEqual([file for file in untested if not file.endswith((".md", ".png", "LICENSE"))], [])

    def test_a_file_without_a_pattern_adds_suites(self) -> None:
        self.assertEqual(selected("docs/src/runbook.md", "new/file.rs"), ["recovery", "repositories", "availability"])

    def test_the_start_selects_each_kind_of_space(self) -> None:
        wanted = {"nomad", "recovery", "repositories", "sandboxes", "systems"}
        self.assertLessEqual(wanted, {*selected("knot-server/spaces/reconciler/src/worker/start.rs")})

    def test_changed_suites_come_first(self) -> None:
        for turn in range(6):
            (first, _), *others = suites.due(SUITES, [".ci/docker-28"], turn)
            self.assertEqual((first.name, {reason for _, reason in others}), ("docker-28", {"has its turn"}))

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
