#!/usr/bin/env python3
"""Compares knot with Docker Compose after each step of generated histories. The arguments are the fields of `Site`."""

import os
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, as_completed
from itertools import product

import differences
from compare import Verdict
from histories import IMAGE_VOLUMES, INITIAL, PORT, Action, History, Step
from runs import Failure, Site
from sides import Expectation, KnotSide, compose_side, knot_side, template_name

# Together, these have each action and each interlude, and both kinds of restart without `persist: all`.
DEFAULT_SEED = 25
DEFAULT_COUNT = 3
# A history often waits for an engine.
JOBS_PER_CORE = 2


def prepare(site: Site) -> None:
    for name, volume in IMAGE_VOLUMES.items():
        instructions = [f"ENV IMAGE={name}"] + ([f"VOLUME {volume}"] if volume else [])
        site.publish(name, instructions, {"image": f"{name}\n", INITIAL: "initial\n"})
    for persists_all, has_backups in product([False, True], repeat=2):
        settings: dict[str, object] = {"backup": {"interval": "1d"} if has_backups else {"enabled": False}}
        site.apply(template_name(persists_all, has_backups), settings | ({"persist": "all"} if persists_all else {}))


def expect(site: Site, history: History) -> list[Expectation]:
    with compose_side(site, history) as compose:
        expectations = [compose.play(step) for step in history.steps]
    # A broken probe would give two equal reports.
    for step, expected in zip(history.steps, expectations, strict=True):
        for one in step.services:
            needed = ["is running", f"has the files of {one.image},", f"reaches app:{PORT} app", f"resolves app:{PORT} app"]
            needed += [f"reads {path}/rows:" for path in one.volumes() if step.writes_rows]
            needed += [f"remembers step-{history.number(step) - 1}"] if step.action == Action.RESTART else []
            for start in needed:
                if not any(fact.startswith(f"{one.name} {start}") for fact in expected.facts):
                    raise Failure(f"after `{step}`, no fact begins with `{one.name} {start}`: {sorted(expected.facts)}")
    return expectations


def compare(knot: KnotSide, step: Step, expected: Expectation, facts: set[str], has_notes: bool) -> list[str]:
    """Returns the differences."""
    different = differences.comparable(expected.facts ^ facts, step.services)
    if not has_notes:
        different = differences.without_notes(different)
    lines = [f"only {'knot:   ' if fact in facts else 'Compose:'} {fact}" for fact in sorted(different)]
    if expected.unmounted_rows:
        lines += [f"no unused volume has the row {row}" for row in sorted(expected.unmounted_rows - knot.unused_rows())]
    return lines


def judge(site: Site, history: History) -> tuple[Verdict, list[str]]:
    """Returns the verdict, with the reasons if it is bad."""
    try:
        expectations = expect(site, history)
    except Failure as failure:
        return Verdict.INVALID, [str(failure)]
    place = ""
    try:
        with knot_side(site, history) as knot:
            for number, (step, expected) in enumerate(zip(history.steps, expectations, strict=True)):
                place = f"step {number}"
                has_notes = differences.keeps_the_same_containers(step)
                lines = compare(knot, step, expected, knot.play(step), has_notes)
                if step.interlude and not lines:
                    place = f"the interlude of step {number}"
                    expected.facts = {fact for fact in expected.facts if not fact.endswith(" has restarted")}
                    # It stops the space, which promises only volumes.
                    lines = compare(knot, step, expected, knot.interrupt(step), has_notes=False)
                if lines:
                    return Verdict.DIFFERENT, [f"after {place}:", *lines, knot.space("show")]
    except Failure as failure:
        return Verdict.FAILED, [f"in {place}: {failure}"]
    return Verdict.SAME, []


def report(site: Site, seed: int) -> tuple[int, Verdict, str]:
    began, history = time.monotonic(), History(seed, site.registry)
    verdict, lines = judge(site, history)
    if verdict != Verdict.SAME:
        steps = [f"step {number}: {step}" for number, step in enumerate(history.steps)]
        first = [f"persist: all is {history.persists_all}", *map(str, history.steps[0].services)]
        lines = first + steps + lines
    return seed, verdict, "\n    ".join([f"seed {seed}: {verdict.value} ({time.monotonic() - began:.0f} s)", *lines])


def main() -> None:
    first = int(os.environ.get("KNOT_HISTORIES_SEED", DEFAULT_SEED))
    count = int(os.environ.get("KNOT_HISTORIES_COUNT", DEFAULT_COUNT))
    jobs = int(os.environ.get("KNOT_HISTORIES_JOBS", min(8, JOBS_PER_CORE * len(os.sched_getaffinity(0)))))
    site = Site(*sys.argv[1:])
    prepare(site)
    verdicts: Counter[Verdict] = Counter()
    failed = []
    with ThreadPoolExecutor(jobs) as pool:
        for done in as_completed([pool.submit(report, site, seed) for seed in range(first, first + count)]):
            seed, verdict, text = done.result()
            verdicts[verdict] += 1
            if verdict != Verdict.SAME:
                failed.append(seed)
            print(text, flush=True)
    print("; ".join(f"{verdict.value}: {number}" for verdict, number in verdicts.items()), flush=True)
    if failed:
        sys.exit(f"the seeds {sorted(failed)} fail; repeat one with KNOT_HISTORIES_SEED={failed[0]} KNOT_HISTORIES_COUNT=1")


if __name__ == "__main__":
    main()
