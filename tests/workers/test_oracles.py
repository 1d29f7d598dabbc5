"""Each oracle accepts a correct history, and fails for one that breaks its rule."""

import json

import pytest
from suite import oracles
from suite.journal import Journal

EVENTS = [(0, "a", 1), (1, "a", 2), (2, "a", 3)]


@pytest.fixture
def history(tmp_path):
    """Returns a function that reads steps as a journal, 1 ms apart.

    `+w0@1` begins position 0 in worker w under epoch 1, and `-`, `!` and `x` end, fail and cancel it. `+w0@1r` is a
    replay, and `+w0@1a` a second attempt. `kill:w` is a fault, and `wait` lets the deadline pass.
    """

    def read(steps):
        journal, now_us = Journal(tmp_path / "journal"), 0
        journal.path.write_text("")
        for step in steps.split():
            now_us += 1_000_000 if step == "wait" else 1000
            if ":" in step:
                kind, target = step.replace("_", " ").split(":")
                with journal.fault(kind, int(target) if target.isdigit() else target):
                    pass
            elif step != "wait":
                what = {"+": "begin", "-": "end", "!": "failed", "x": "cancelled"}[step[0]]
                line = {"what": what, "worker": step[1], "position": int(step[2]), "epoch": int(step[4]), "key": "a"}
                line |= {"segment": 0, "attempt": 2 if step[-1] == "a" else 1, "replaying": step[-1] == "r"}
                line |= {"deadline_ms": 1000, "at_us": now_us}
                with journal.path.open("a") as file:
                    print(json.dumps(line), file=file)
        return journal

    return read


def check(violations, expected):
    """Asserts that there is no violation if `expected` is None, and otherwise one with that text."""
    violations = list(violations)
    assert violations == [] if expected is None else any(expected in text for text in violations), violations


@pytest.mark.parametrize(
    ("positions", "expected"),
    [([0, 1, 2], None), ([0, 2], "lacks"), ([0, 1, 1, 2], "2 times"), ([0, 2, 1], "before")],
)
def test_projection(positions, expected):
    check(oracles.projection(EVENTS, [EVENTS[position] for position in positions]), expected)


@pytest.mark.parametrize(
    ("positions", "expected"),
    [([0, 2], None), ([0, 2, 1], None), ([0, 1, 1, 2], "2 times"), ([0, 1], "lacks"), ([2, 0], "before")],
)
def test_projection_with_an_optional_event(positions, expected):
    check(oracles.projection(EVENTS, [EVENTS[position] for position in positions], optional={1}), expected)


@pytest.mark.parametrize(
    ("steps", "is_batched", "expected"),
    [
        ("+w0@1 -w0@1 +w1@1 !w1@1 +w1@1 -w1@1 +w2@1 -w2@1", False, None),
        ("+w0@1 -w0@1 +w1@1 -w1@1 +v0@2 -v0@2 +v1@2 -v1@2 +v2@2 -v2@2", False, None),
        ("+w0@1 +w1@1 +w2@1 -w0@1 -w1@1 -w2@1", True, None),
        ("+w0@1 -w0@1 +w1@1 -w1@1", False, "no handler has finished"),
        ("+w0@1 +w1@1 +w2@1 -w0@1 -w1@1 -w2@1", False, "began before"),
        ("+w0@1 !w0@1 +w1@2 -w1@2 +w2@2 -w2@2 +w0@3 -w0@3", False, "began before"),
        ("+w0@1 -w0@1 +w1@1 -w1@1 +v0@2 -v0@2 +v2@2 -v2@2", False, "began before"),
        ("+w0@1 -w0@1 +w1@1 -w1@1 +w0@1 -w0@1 +w2@1 -w2@1", False, "goes back"),
        ("+w0@1 +w2@1 +w1@1 -w0@1 -w2@1 -w1@1", True, "began before"),
    ],
)
def test_order(history, steps, is_batched, expected):
    check(oracles.order(EVENTS, history(steps).calls(), is_batched), expected)


@pytest.mark.parametrize(
    ("steps", "is_batched", "expected"),
    [
        ("+w0@1 +v0@2 -v0@2 -w0@1", False, None),
        ("+w0@1 +w1@1 -w0@1 -w1@1", True, None),
        ("+w0@1 +v0@1 -v0@1 -w0@1", False, "while"),
        ("+w0@1 +v0@1 -v0@1", False, "while"),
        ("+w0@1 +w0@1 -w0@1 -w0@1", False, "while"),
        ("+w0@1 +w0@2 -w0@2 -w0@1", False, "while"),
        ("+w0@1 +v1@1 -w0@1 -v1@1", True, "while"),
        ("+w0@1 +w1@1 -w1@1 -w0@1", True, "while"),
    ],
)
def test_overlaps(history, steps, is_batched, expected):
    check(oracles.overlaps(history(steps).calls(), is_batched, has_checkpoint=False), expected)


@pytest.mark.parametrize(
    ("steps", "positions"),
    [("+w0@1 +v0@2 -v0@2 +v1@2 -v1@2 -w0@1", [0, 1]), ("+w0@1 +v0@1 -v0@1 +v1@1 -v1@1 -w0@1", [0, 1, 0])],
)
def test_a_fence_needs_a_new_epoch(history, steps, positions):
    assert [call.position for call in oracles.fenced(history(steps).calls())] == positions


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ("+w0@1 !w0@1 +w0@1", None),
        ("+w0@1 kill:w +v0@2", None),
        ("+w0@1 -w0@1 kill_node:n1 +w0@2", None),
        ("+v0@2 freeze:w -v0@2 +w0@1", None),
        ("freeze:w +w0@1 -w0@1 +v0@2", None),
        ("+w0@1 xw0@1 +w0@2a", None),
        ("+w0@1 wait xw0@1 +w0@2", None),
        ("+w0@1 -w0@1 wait +w0@2", None),
        ("+w0@1 -w0@1 +w1@1 -w1@1 reset:0 +w0@2r", None),
        ("+w0@1 -w0@1 +w0@2", "without a reason"),
        ("+w1@1 !w1@1 +w1@1", "without a reason"),
        ("+w0@1 xw0@1 +w0@2", "without a reason"),
        ("+w0@1 -w0@1 redeploy:w split:0 merge:0 +v0@2", "without a reason"),
        ("freeze:w +w0@1 -w0@1 +w1@1 -w1@1 +v1@2", "without a reason"),
        ("+w0@1 -w0@1 +w0@2a", "without a reason"),
        ("+w0@1 -w0@1 kill:v +w0@2", "without a reason"),
        ("kill_node:n1 +w0@1 -w0@1 +w0@2", "without a reason"),
        ("+w0@1 wait -w0@1 +w0@1", "without a reason"),
        ("+w0@1 -w0@1 +w0@2r", "without a reason"),
        ("+w0@1 -w0@1 reset:1 +w0@2r", "without a reason"),
        ("+w0@1 -w0@1 reset:0 +w0@2r -w0@2r +w0@3r", "without a reason"),
        ("+w0@1 -w0@1 +w1@1 kill:w wait +v0@2", "committed"),
        ("+w1@1a -w1@1 +w1@2a", None),
        ("+w1@1a -w1@1 +w2@1 -w2@1 +w2@2", None),
        ("+w1@1a -w1@1 +w1@1a", "without a reason"),
        ("+w1@1a -w1@1 +w2@1 -w2@1 +w1@2a", "committed"),
    ],
)
def test_repeats(history, steps, expected):
    journal = history(steps)
    check(oracles.repeats(journal.calls(), journal.faults(), failing={0}, has_checkpoint=True), expected)


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ("+w0@1 -w0@1 +w1@1 !w1@1 +w0@1", None),
        ("+w0@1 -w0@1 +w1@1 kill:w +v0@2", None),
        ("+w0@1 -w0@1 +w1@1 -w1@1 +w0@1", "without a reason"),
        ("+w0@1 -w0@1 +w0@1 -w0@1 +w1@1 !w1@1", "without a reason"),
        ("+w0@1 -w0@1 +v1@1 kill:w +v0@2", "committed"),
        ("+w0@1a -w0@1 +w1@1 !w1@1 +w0@1", "committed"),
        ("+w0@1 wait wait -w0@1 +w2@1 -w2@1 +w0@1 -w0@1 +w2@1", None),
    ],
)
def test_repeats_in_shared_transactions(history, steps, expected):
    journal = history(steps)
    check(oracles.repeats(journal.calls(), journal.faults(), {1}, has_checkpoint=True, shares=True), expected)


@pytest.mark.parametrize(("second", "expected"), [("w", None), ("v", "goes back")])
def test_order_in_shared_transactions(history, second, expected):
    calls = history(f"+w0@1 -w0@1 +{second}1@1 !{second}1@1 +w0@1 -w0@1 +w1@1 -w1@1").calls()
    check(oracles.order(EVENTS[:2], calls, is_batched=False, shares=True), expected)
