"""The suites of the slow tier, and the choice of those that a run has."""

import os
import subprocess
import tomllib
from dataclasses import dataclass, field, replace
from pathlib import Path

RECENT_SECONDS = 3 * 60 * 60
# How long the suites of a run may take together. A longer suite runs alone.
TURN_SECONDS = 600
# The tests that run often are dealt into this many parts, and a run has one of them.
PARTS = 5


@dataclass(frozen=True)
class Test:
    """A slow test, with its program and the directory of its package."""

    name: str
    program: str
    directory: Path
    runs_often: bool


@dataclass
class Suite:
    """An entry of suites.toml, which explains the fields."""

    name: str
    seconds: int
    driver: str | None = None
    tests: str | None = None
    command: str | None = None
    members: list[Test] = field(default_factory=list)

    def drives(self, files: list[str]) -> bool:
        return self.driver is not None and any(file.startswith(self.driver) for file in files)

    def fits(self, turn: list["Suite"]) -> bool:
        return not turn or sum(suite.seconds for suite in [self, *turn]) <= TURN_SECONDS


def read() -> tuple[list[str], list[Suite]]:
    """Returns the names of the gate's tests, and the suites without their tests."""
    table = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
    return table["gate"], [Suite(name, **fields) for name, fields in table["suites"].items()]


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


def turns(suites: list[Suite]) -> list[list[Suite]]:
    """Puts each suite into the first turn that has room for it."""
    found: list[list[Suite]] = []
    for suite in suites:
        if turn := next(filter(suite.fits, found), None):
            turn.append(suite)
        else:
            found.append([suite])
    return found


def part_of(often: Suite, number: int) -> Suite:
    """Returns the part whose turn it is. Neighbours go to different parts, so that each run covers every area."""
    return replace(often, members=sorted(often.members, key=lambda test: test.name)[number % PARTS :: PARTS])


def due(suites: list[Suite], files: list[str], number: int) -> list[Suite]:
    """Returns the suites of a run. Those of changed drivers come first, and can take the time of its turn."""
    all_turns = turns(suites)
    chosen: list[Suite] = []
    for suite in [one for one in suites if one.drives(files)] + all_turns[number % len(all_turns)]:
        if suite not in chosen and suite.fits(chosen):
            chosen.append(suite)
    return chosen
