"""Tests which results count as the same: `python3 comparison_test.py`."""

import unittest
from typing import Any
from uuid import uuid4

from comparison import differences, masked

A, B, C, D = (str(uuid4()) for _ in range(4))


def compared(old: list[Any], new: list[Any]) -> list[str]:
    """Compares two plays, whose steps have printed these values."""
    before, now = (masked([{"step": f"$ {n}", "stdout": value} for n, value in enumerate(play)]) for play in (old, new))
    return differences(before, now)


class Values(unittest.TestCase):
    def test_added_fields_pass_at_any_depth(self) -> None:
        self.assertEqual(compared([{"all": [{"a": 1}]}], [{"new": A, "all": [{"b": 2, "a": 1}]}]), [])

    def test_each_other_difference_is_found(self) -> None:
        for old, new, line in [
            ({"a": None}, {}, "stdout.a is gone"),
            ({"detail": "why"}, {}, "stdout.detail is gone"),
            ({"detail": "why"}, {"detail": None}, 'stdout.detail was "<sentence>", and is null'),
            ({"vitals": 1}, {}, "stdout.vitals is gone"),
            ({"memory": 1}, {"memory": 2}, "stdout.memory was 1, and is 2"),
            ({"a": 1}, {"a": True}, "stdout.a was 1, and is true"),
            ({"a": 1}, {"a": "1"}, 'stdout.a was 1, and is "1"'),
            ({"a": {}}, {"a": []}, "stdout.a was {}, and is []"),
            ([1], [1, 2], "stdout had 1 items, and has 2"),
            ([{"a": "x"}], [{"a": "y"}], 'stdout.0.a was "x", and is "y"'),
            (f"/a/{A}", f"/b/{B}", 'stdout was "/a/<id>", and is "/b/<id>"'),
            ("2026-01-01T00:00:00Z", 7, 'stdout was "<time>", and is 7'),
        ]:
            self.assertEqual(compared([old], [new]), [f"$ 0: {line}"])

    def test_sentences_times_and_machines_may_differ(self) -> None:
        old = {"detail": "one", "since": "2026-01-01T00:00:00Z", "status": {"memory": 1}}
        new = {"detail": "two", "since": "2027-02-03T04:05:06.789Z", "status": {"memory": 2}}
        self.assertEqual(compared([old], [new]), [])

    def test_ids_keep_their_equalities(self) -> None:
        self.assertEqual(compared([{"id": A}, B, f"/{A}"], [{"added_id": A, "id": C}, D, f"/{C}"]), [])
        for old, new in [([A, A], [C, D]), ([A, B], [C, C])]:
            self.assertEqual(compared(old, new), ['$ 1: stdout was "<id>", and is another id'])

    def test_another_outcome_is_one_difference(self) -> None:
        old, new = {"step": "GET /", "status": 200, "body": {"id": 1}}, {"step": "GET /", "status": 422, "body": {}}
        self.assertEqual(differences([old], [new]), ["GET /: status was 200, and is 422"])


if __name__ == "__main__":
    unittest.main()
