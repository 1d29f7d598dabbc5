"""The oracle, with journals that keep and break its rules."""

import pytest
from journal import violations

EVENTS = {0: "a", 1: "b", 2: "a"}


@pytest.mark.parametrize(
    ("journal", "skipped", "expected"),
    [
        ("+1 +0 +0 -0 +2 -2 -1 +0 -0 +2 -2", [], []),
        ("+0 -0 +1 +2 -2", [], ["1 is lost"]),
        ("+0 +2 -0 -2 +1 -1", [], ["2 began before 0 was handled"]),
        ("+0 +1 -1 +2 -2", [0], []),
        ("+0 -0 +1 -1 +2 -2", [0], ["0 was skipped, but is handled"]),
    ],
)
def test_the_oracle_finds_losses_and_wrong_orders(journal, skipped, expected):
    lines = [{"what": "begin" if word[0] == "+" else "end", "position": int(word[1:])} for word in journal.split()]
    assert violations(EVENTS, lines, skipped) == expected
