#!/usr/bin/env python3
"""Records and replays the results of the last release. Needs root.

    transcript.py record SERVER   plays script.txt with that release's knot-server, into the baseline
    transcript.py replay SERVER   plays the steps of that transcript, and compares the results

knot-server/tests/baseline/README.md has the rules.
"""

import json
import os
import subprocess
import sys
from contextlib import chdir
from pathlib import Path

from comparison import Entry, differences, masked
from player import Player

# Each play has this directory, and a host name, ports and processes of its own. So results cannot differ by those.
ROOT = Path("/tmp/knot-release")
ISOLATION = ["unshare", "--net", "--uts", "--pid", "--kill-child", "--mount-proc"]
TRANSCRIPT = Path(__file__).resolve().parent.parent / "baseline/transcript.jsonl"


def script() -> list[str]:
    """Returns the steps of script.txt."""
    lines = Path(__file__).with_name("script.txt").read_text().splitlines()
    return [line for line in lines if line and not line.startswith("#")]


def play(server: Path, steps: list[str]) -> list[Entry]:
    """Plays steps on a new machine, by running `play_here` there."""
    ROOT.mkdir(exist_ok=True)
    command = [*ISOLATION, sys.executable, __file__, "play", str(server.resolve())]
    played = subprocess.run(command, input=json.dumps(steps), stdout=subprocess.PIPE, text=True, check=False)
    if played.returncode != 0:
        sys.exit(f"cannot play the steps with {server}: see above")
    return masked(json.loads(played.stdout))


def play_here(server: Path, steps: list[str]) -> list[Entry]:
    if os.getpid() != 1:
        sys.exit(__doc__)
    subprocess.run(["sh", "-ec", f"hostname knot; ip link set lo up; mount -t tmpfs -o mode=755 tmpfs {ROOT}"], check=True)
    entries: list[Entry] = []
    with chdir(ROOT), (player := Player(server)).server():
        for step in steps:
            try:
                entries.append({"step": step} | (player.play(step) or {}))
            except Exception as error:
                error.add_note(f"in the step: {step}\nlast output: {player.output}\n{Path('server.log').read_text()[-4000:]}")
                raise
    return entries


def record(server: Path) -> None:
    steps = script()
    first, second = play(server, steps), play(server, steps)
    if found := differences(first, second) + differences(second, first):
        sys.exit("\n".join([*found, "two plays of one build differ: change these steps, or the masks in comparison.py"]))
    lines = [json.dumps(entry, ensure_ascii=False, separators=(",", ":")) + "\n" for entry in first]
    TRANSCRIPT.write_text("".join(lines))


def replay(server: Path) -> None:
    recorded = [json.loads(line) for line in TRANSCRIPT.read_text().splitlines()]
    if found := differences(recorded, play(server, [entry["step"] for entry in recorded])):
        sys.exit("\n".join([*found, f"restore each result, or change {TRANSCRIPT} and the changelog in one commit"]))


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["record", server]:
            record(Path(server))
        case ["replay", server]:
            replay(Path(server))
        case ["play", server]:
            json.dump(play_here(Path(server), json.load(sys.stdin)), sys.stdout)
        case _:
            sys.exit(__doc__)
