#!/usr/bin/env python3
"""Compares knot with `docker compose up`, and prints a verdict for each seed. The arguments are the fields of `Site`."""

import json
import os
import sys
import time
from collections import Counter
from enum import Enum

from projects import Project
from runs import Failure, Report, Site

DEFAULT_COUNT = 10


class Verdict(Enum):
    SAME = "agrees"
    LISTED = "agrees except for what knot lists"
    DIFFERENT = "DIFFERS"
    FAILED = "FAILS WITH KNOT"
    INVALID = "FAILS WITH COMPOSE"


def further_names(project: Project, expected: Report) -> set[str]:
    """Returns the facts that the book allows in addition: a service that shares an address keeps its name."""
    return {
        fact.replace(f" reaches {service.host}:", f" reaches {service.name}:")
        for service in project.services
        for fact in expected.facts
    } - expected.facts


def is_listed(fact: str, project: Project, actual: Report) -> bool:
    """A notice excuses only the write to a read-only volume. This engine can give each bind, address and image."""
    return any(mark in fact and mount in what for mount, mark in project.read_only_volumes for what, _ in actual.omissions)


def judge(site: Site, project: Project) -> tuple[Verdict, list[str]]:
    """Returns the verdict, with the reasons if it is bad."""
    try:
        expected = site.with_compose(project)
    except Failure as failure:
        return Verdict.INVALID, [str(failure)]
    # A broken probe would give two equal reports.
    needed = [f"{service.name} {verb} " for service in project.services for verb in ["reads", "reaches"]]
    if missing := [start for start in needed if not any(fact.startswith(start) for fact in expected.facts)]:
        return Verdict.INVALID, [f"no fact begins with `{start}`" for start in missing]
    try:
        actual = site.with_knot(project)
    except Failure as failure:
        return Verdict.FAILED, [str(failure)]
    differences = (expected.facts ^ actual.facts) - further_names(project, expected)
    unlisted = sorted(fact for fact in differences if not is_listed(fact, project, actual))
    if not unlisted:
        return Verdict.LISTED if differences else Verdict.SAME, []
    lines = [f"only {'knot:   ' if fact in actual.facts else 'Compose:'} {fact}" for fact in unlisted]
    return Verdict.DIFFERENT, lines + [f"left out: {what}: {why}" for what, why in actual.omissions]


def main() -> None:
    first = int(os.environ.get("KNOT_PROJECTS_SEED", "0"))
    count = int(os.environ.get("KNOT_PROJECTS_COUNT", DEFAULT_COUNT))
    site = Site(*sys.argv[1:])
    site.prepare()
    verdicts: Counter[Verdict] = Counter()
    failed = []
    for seed in range(first, first + count):
        began, project = time.monotonic(), Project(seed, site.registry)
        verdict, lines = judge(site, project)
        verdicts[verdict] += 1
        if verdict not in (Verdict.SAME, Verdict.LISTED):
            failed.append(seed)
            lines += [f"service {service.name}: {json.dumps(service.settings)}" for service in project.services]
            lines += [f"{path}: {text!r}" for path, text in project.files.items() if path.endswith("Dockerfile")]
        print(f"seed {seed}: {verdict.value} ({time.monotonic() - began:.0f} s)", *lines, sep="\n    ", flush=True)
    print("; ".join(f"{verdict.value}: {number}" for verdict, number in verdicts.items()), flush=True)
    if failed:
        sys.exit(f"the seeds {failed} fail; repeat one with KNOT_PROJECTS_SEED={failed[0]} KNOT_PROJECTS_COUNT=1")


if __name__ == "__main__":
    main()
