"""The suites of the slow tier, and the choice of those that a change needs."""

import os
import subprocess
import tomllib
from dataclasses import dataclass, field
from fnmatch import fnmatch
from pathlib import Path

RECENT_SECONDS = 3 * 60 * 60
# No program is built from these. They select a suite only if its `code` names them.
PROSE = ("*.md", "*.png", "*LICENSE")


@dataclass(frozen=True)
class Program:
    """A test program, and the directory of its package."""

    file: str
    directory: Path


@dataclass
class Suite:
    """An entry of suites.toml, which explains the fields."""

    name: str
    turn: int
    of: int
    seconds: int
    code: list[str]
    fallback: bool = False
    tests: str | None = None
    command: str | None = None
    members: dict[Program, list[str]] = field(default_factory=dict)
    # The files that have its tests.
    sources: set[str] = field(default_factory=set)

    def has_code(self, file: str) -> bool:
        return file in self.sources or any(fnmatch(file, f"{pattern}*") for pattern in self.code)


def read() -> list[Suite]:
    """Returns the suites, without their tests."""
    table = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
    return [Suite(name, **fields) for name, fields in table.items()]


def git(*arguments: str) -> list[str]:
    command = ["git", "-c", "core.quotePath=false", *arguments]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines()


def all_files() -> list[str]:
    return git("ls-files", "--cached", "--others", "--exclude-standard")


def changed_files() -> list[str]:
    """Returns the files that differ from the base. If the clone lacks that commit, any file may have changed."""
    if named := os.environ.get("KNOT_BASE"):
        base = git("rev-list", "-1", "--ignore-missing", named, "--")
    else:
        before = int(git("show", "--no-patch", "--format=%ct")[0]) - RECENT_SECONDS
        base = git("rev-list", "-1", "--first-parent", f"--before=@{before}", "HEAD")
    if not base:
        return all_files()
    return git("diff", "--name-only", "--no-renames", *base, "--") + git("ls-files", "--others", "--exclude-standard")


def due(suites: list[Suite], files: list[str], turn: int) -> list[tuple[Suite, str]]:
    """Returns the suites to run, each with the reason. Changed ones come first, and among them the main ones."""
    code = (file for file in files if not any(fnmatch(file, pattern) for pattern in PROSE))
    unclaimed = next((file for file in code if not any(suite.has_code(file) for suite in suites)), None)
    changed, in_turn = [], []
    for suite in sorted(suites, key=lambda suite: (not suite.fallback, suite.of)):
        if file := next(filter(suite.has_code, files), None):
            changed.append((suite, f"{file} has changed"))
        elif suite.fallback and unclaimed:
            changed.append((suite, f"{unclaimed} has changed, and no suite names it"))
        elif turn % suite.of == suite.turn:
            in_turn.append((suite, "has its turn"))
    return changed + in_turn
