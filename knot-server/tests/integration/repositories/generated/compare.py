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

# These include two in which a container mounts something inside a volume that a later image fills.
DEFAULT_SEED = 145
DEFAULT_COUNT = 10


class Verdict(Enum):
    SAME = "agrees"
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
    if not differences:
        return Verdict.SAME, []
    lines = [f"only {'knot:   ' if fact in actual.facts else 'Compose:'} {fact}" for fact in sorted(differences)]
    return Verdict.DIFFERENT, lines + [f"left out: {what}: {why}" for what, why in actual.omissions]


def main() -> None:
    first = int(os.environ.get("KNOT_PROJECTS_SEED", DEFAULT_SEED))
    count = int(os.environ.get("KNOT_PROJECTS_COUNT", DEFAULT_COUNT))
    site = Site(*sys.argv[1:])
    site.prepare()
    verdicts: Counter[Verdict] = Counter()
    failed = []
    for seed in range(first, first + count):
        began, project = time.monotonic(), Project(seed, site.registry)
        verdict, lines = judge(site, project)
        verdicts[verdict] += 1
        if verdict != Verdict.SAME:
            failed.append(seed)
            lines += [f"service {service.name}: {json.dumps(service.settings)}" for service in project.services]
            lines += [f"{path}: {text!r}" for path, text in project.files.items() if path.endswith("Dockerfile")]
        print(f"seed {seed}: {verdict.value} ({time.monotonic() - began:.0f} s)", *lines, sep="\n    ", flush=True)
    print("; ".join(f"{verdict.value}: {number}" for verdict, number in verdicts.items()), flush=True)
    if failed:
        sys.exit(f"the seeds {failed} fail; repeat one with KNOT_PROJECTS_SEED={failed[0]} KNOT_PROJECTS_COUNT=1")


if __name__ == "__main__":
    main()
