"""Poolers, isolation levels and lock conflicts."""

import json

import pytest
from suite.database import TABLES
from suite.operator import Operator
from suite.scenario import KEYS

#: Each row of `steps` also updates two of five shared rows, so that even single events deadlock.
SHARED_ROWS = """
CREATE TABLE totals AS SELECT id, 0 AS total FROM generate_series(0, 4) AS id;
CREATE FUNCTION add() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    UPDATE totals SET total = total + 1 WHERE id = NEW.position % 5;
    PERFORM pg_sleep(0.01);
    UPDATE totals SET total = total + 1 WHERE id = 4 - NEW.position % 5;
    RETURN NEW;
END $$;
CREATE TRIGGER add BEFORE INSERT ON steps FOR EACH ROW EXECUTE FUNCTION add()
"""


def check_without_failures(operator):
    operator.wait_caught_up()
    set_aside = operator.scenario.cluster.read("context=system&types=evener.sequence-set-aside.v1")
    assert not set_aside, f"{len(set_aside)} sequences were set aside, such as {set_aside[0]['data']}"
    assert {call.attempt for call in operator.scenario.calls()} <= {1, None}
    operator.check()


def test_two_projections_are_exact_behind_a_pooler(scenario):
    operator = Operator(scenario)
    operator.database.use_pooler()
    for table in TABLES:
        scenario.start_worker(WORKER_PROCESSOR=table, WORKER_TABLE=table)
    # A driver may prepare a statement only after several uses on one connection.
    scenario.append(*KEYS * 15)
    for table in TABLES:
        operator.name = operator.table = table
        operator.check()
    check_without_failures(operator)


def test_segments_do_not_conflict_under_a_serializable_default(scenario):
    operator = Operator(scenario)
    operator.database.use_serializable()
    scenario.start_worker()
    operator.advance()
    # With statistics, PostgreSQL scans a small table, and takes a predicate lock on all of it.
    operator.database.execute("ANALYZE")
    scenario.append(*KEYS * 10, sleep_ms=5)
    check_without_failures(operator)


@pytest.mark.parametrize(("conflict", "batch"), [("deadlock detected", 256), ("could not serialize", None)])
def test_a_conflict_on_shared_rows_uses_no_attempt(scenario, conflict, batch):
    scenario.batch = batch
    operator = Operator(scenario)
    operator.database.execute(SHARED_ROWS)
    if conflict == "could not serialize":
        operator.database.use_serializable()
    scenario.start_worker()
    operator.advance()
    scenario.append(*KEYS * 6)
    check_without_failures(operator)

    assert operator.database.execute("SELECT sum(total) FROM totals") == [(2 * len(scenario.events),)]
    assert conflict in operator.database.log.read_text(), "the scenario must cause conflicts"


def test_lasting_conflicts_are_a_finding_that_advises_fewer_segments(scenario):
    operator = Operator(scenario)
    operator.database.execute(SHARED_ROWS)
    operator.database.use_serializable()
    scenario.start_worker()
    scenario.append(*KEYS * 200)

    def finding():
        findings = json.JSONDecoder().raw_decode(operator.run("doctor", "-ojson", check=False).stdout)[0]["findings"]
        return next((it for it in findings if it["code"] == "lock-contention"), None)

    scenario.wait("doctor reports the conflicts", finding)
    operator.run(*finding()["remedy"].split()[1:])
    assert "merge" in finding()["remedy"]
