"""Waiting events that share a transaction, although their handler takes one at a time."""

from suite import oracles
from suite.scenario import KEYS


def test_a_backlog_shares_transactions_and_a_failure_sets_only_its_sequence_aside(scenario):
    scenario.use_postgres()
    scenario.declaration |= {"segments": 1, "retry": {"first": "50ms", "max": "50ms", "attempts": 2}}
    scenario.append(*KEYS * 20, "failing")
    failing = scenario.append("failing", fail=1000)
    waiting = scenario.append("failing", *KEYS * 30)
    expected = [event for event in scenario.events if event[0] not in (failing, waiting)]
    rows = scenario.projection.rows
    scenario.start_worker()
    scenario.wait("the other events are projected", lambda: len(rows()) >= len(expected), lambda: len(rows()))
    scenario.wait("the sequence is dead", lambda: scenario.processor()["set_aside"]["dead"] == 1)

    assert list(oracles.projection(expected, rows())) == []
    assert scenario.dead_letters().keys() == {"failing"}
    assert "planned" in scenario.dead_letters()["failing"]["cause"]
    assert [(call.position, call.attempt) for call in scenario.calls() if call.attempt != 1] == [(failing, 2)]
    assert scenario.calls(position=waiting) == []
    # The rows of one transaction have the same `xmin`.
    sizes = scenario.projection.connection.execute("SELECT count(*) FROM steps GROUP BY xmin::text").fetchall()
    assert len(sizes) < len(expected) / 4
    assert max(sizes)[0] <= oracles.SHARED_EVENTS_MAX
