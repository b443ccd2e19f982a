"""Decides which results count as the same."""

import json
import re
from collections.abc import Iterator
from typing import Any

# A step, under the key `step`, with its result.
Entry = dict[str, Any]

# What a server draws at random, or derives from that: long words such as hashes and tokens, UUIDs, and default names.
RANDOM = re.compile(r"[\w-]{40,}|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|space-[0-9a-f]{8}")
NUMBERED = re.compile(r"<id \d+>")
TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z")
# These fields are matched against the end of a path. They must exist, with any value.
SENTENCES = ("title", "detail", "message", "next", "warning", "files.reason")
OF_THE_BUILD = ("version", "commit", "status.features")
OF_THE_MACHINE = ("vitals", "findings", "status.memory", "local_isolation", "room")
OF_THE_MOMENT = ("last_backup", "added")
# If one of these differs, the rest of a result has another meaning.
OUTCOMES = ("exit", "status", "isError")


def masked(entries: list[Entry]) -> list[Entry]:
    """Replaces what two plays need not have in common. Equal ids get equal numbers."""
    numbers: dict[str, int] = {}

    def number(found: re.Match[str]) -> str:
        return f"<id {numbers.setdefault(found[0], len(numbers) + 1)}>"

    def mask(path: str, value: Any) -> Any:
        def is_one_of(*fields: str) -> bool:
            return path.endswith(tuple(f".{field}" for field in fields))

        if is_one_of(*OF_THE_BUILD, *OF_THE_MACHINE, *OF_THE_MOMENT):
            return "<any>"
        if isinstance(value, dict):
            return {key: mask(f"{path}.{key}", inner) for key, inner in value.items()}
        if isinstance(value, list):
            return [mask(path, item) for item in value]
        if not isinstance(value, str) or path == ".step":
            return value
        return "<sentence>" if is_one_of(*SENTENCES) else TIME.sub("<time>", RANDOM.sub(number, value))

    return [mask("", entry) for entry in entries]


def differences(old: list[Entry], new: list[Entry]) -> list[str]:
    """Returns a line for each value of an old play that a new one lacks or has changed."""
    pairs: dict[str, str] = {}

    def is_same_id(before: str, now: str) -> bool:
        if before not in pairs and now not in pairs.values():
            pairs[before] = now
        return pairs.get(before) == now

    def is_same(before: Any, now: Any) -> bool:
        if not isinstance(before, str) or not isinstance(now, str):
            # For Python, `True` equals 1.
            return json.dumps(before) == json.dumps(now)
        ids = zip(NUMBERED.findall(before), NUMBERED.findall(now))
        return NUMBERED.split(before) == NUMBERED.split(now) and all(is_same_id(*pair) for pair in ids)

    def compare(place: str, before: Any, now: Any) -> Iterator[str]:
        if isinstance(before, dict) and isinstance(now, dict):
            for key, value in before.items():
                inner = f"{place}.{key}".lstrip(".")
                yield from compare(inner, value, now[key]) if key in now else [f"{inner} is gone"]
        elif isinstance(before, list) and isinstance(now, list):
            if len(before) != len(now):
                yield f"{place} had {len(before)} items, and has {len(now)}"
            else:
                for index, pair in enumerate(zip(before, now)):
                    yield from compare(f"{place}.{index}", *pair)
        elif not is_same(before, now):
            was, has_become = (NUMBERED.sub("<id>", json.dumps(one, ensure_ascii=False)) for one in (before, now))
            yield f"{place} was {was}, and is {'another id' if was == has_become else has_become}"

    found: list[str] = []
    for before, now in zip(old, new, strict=True):
        outcome = {key: before[key] for key in OUTCOMES if key in before}
        lines = list(compare("", outcome, now)) or compare("", before, now)
        found += [f"{before['step']}: {line}" for line in lines]
    return found
