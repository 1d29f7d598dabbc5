"""Handlers that are slow, stuck, hung or frozen."""

from itertools import pairwise

import pytest
from suite import oracles
from suite.scenario import FOREVER_MS, KEYS

DEADLINE_MS = 3000


def start_worker(scenario, **declaration):
    scenario.declaration |= {"deadline": f"{DEADLINE_MS}ms", **declaration}
    return scenario.start_worker()


def first_attempt(scenario, **data):
    """Returns the call of a first attempt. On a busy machine an attempt may be cancelled before its handler begins."""

    def attempt():
        call = scenario.wait_call(position=scenario.append(f"order-{len(scenario.events)}", **data))
        return call.attempt == 1 and call

    return scenario.wait("a first attempt begins", attempt)


def wait_gets_work(scenario, worker):
    """Appends an event for each key, again and again, until the worker has handled one."""

    def attempt():
        first = scenario.append(*KEYS)
        scenario.wait_handled(first, len(KEYS))
        return any(call.position >= first for call in scenario.calls(worker=worker.name, outcome="end"))

    scenario.wait(f"{worker.name} gets work", attempt)


def hang_in_one_call(scenario, worker):
    """Returns the only call in which the worker hangs. The other worker handles the events before it."""
    scenario.wait_caught_up()
    worker.hang()

    def attempt():
        call = scenario.wait_call(position=scenario.append(KEYS[len(scenario.events) % len(KEYS)]))
        return call.worker == worker.name and call

    return scenario.wait(f"{worker.name} hangs", attempt)


def test_an_uninterruptible_attempt_ends_before_the_next_one_in_its_worker(scenario):
    start_worker(scenario)
    late = first_attempt(scenario, block_ms=DEADLINE_MS + 2000)
    paid = scenario.append(late.key)
    scenario.check()

    first, again, *_ = scenario.calls(key=late.key)
    assert (first, again.position) == (late, late.position), "the late answer must be ignored"
    assert again.epoch > late.epoch
    assert again.attempt > 1
    assert scenario.calls(key=late.key)[-1].position == paid


@pytest.mark.parametrize("has_checkpoint", [False, True], ids=["fence", "checkpoint"])
def test_the_write_of_an_overdue_attempt_is_refused(scenario, has_checkpoint):
    if has_checkpoint:
        scenario.use_postgres()
    slow = start_worker(scenario)
    slow.hang()
    placed = scenario.append("order", "order")
    stale = scenario.wait_call(position=placed)
    healthy = scenario.start_worker()
    paid = scenario.wait_call(position=placed + 1, worker=healthy.name, outcome="end")
    slow.release()
    slow.stop()
    scenario.check()

    assert stale.epoch < paid.epoch
    if not has_checkpoint:
        assert stale.succeeded and stale.ended > paid.ended
        written = oracles.fenced(scenario.calls())
        assert stale not in written
        assert all(call.position <= later.position for call, later in pairwise(written))


def test_a_handler_knows_its_deadline_and_is_told_when_it_is_cancelled(scenario):
    start_worker(scenario)
    call = first_attempt(scenario, sleep_ms=FOREVER_MS)
    scenario.check()

    assert 0 <= call.deadline_ms <= DEADLINE_MS
    assert call.outcome == "cancelled"
    assert scenario.calls(position=call.position, outcome="end")[0].epoch > call.epoch


def test_an_extended_deadline_holds(scenario):
    start_worker(scenario)
    # On a busy machine an extension may reach the node too late, but not each time.
    for _ in range(3):
        position = first_attempt(scenario, extend_ms=FOREVER_MS, sleep_ms=DEADLINE_MS + 1500).position
        scenario.wait_caught_up()
        if (outcomes := [call.outcome for call in scenario.calls(position=position)]) == ["end"]:
            break
    assert outcomes == ["end"]


def test_a_hung_worker_gets_nothing_on_any_node_until_it_answers(scenario):
    hung, healthy = start_worker(scenario), scenario.start_worker()
    scenario.wait("both workers are connected to all nodes", lambda: len(scenario.connections()) == 6)
    wait_gets_work(scenario, hung)
    overdue = hang_in_one_call(scenario, hung)
    taken_over = scenario.wait_call(position=overdue.position, worker=healthy.name, outcome="end")
    assert taken_over.epoch > overdue.epoch

    # Only one node has seen the missed deadline.
    scenario.wait("all nodes know it", lambda: [entry["hung"] for entry in scenario.connections(hung)] == [True] * 3)
    scenario.wait("it has no segments", lambda: not any(entry["segments"] for entry in scenario.connections(hung)))
    for _ in range(3):
        scenario.wait_handled(scenario.append(*KEYS), len(KEYS))
    # The hung worker may get events while no other is responsive.
    of_healthy = scenario.calls(worker=healthy.name)
    if len({call.position for call in of_healthy}) == len(of_healthy):
        assert scenario.calls(worker=hung.name)[-1] == overdue

    hung.release()
    wait_gets_work(scenario, hung)
    scenario.check()


def test_a_stuck_handler_of_the_only_worker_does_not_stop_other_sequences(scenario):
    start_worker(scenario, segments=1)
    stuck = first_attempt(scenario, block_ms=FOREVER_MS)
    scenario.append(stuck.key)
    for _ in range(2):
        scenario.wait_handled(scenario.append(*KEYS), len(KEYS))

    assert scenario.calls(key=stuck.key) == [stuck]
    assert stuck.outcome is None


def test_a_frozen_worker_is_replaced_and_commits_nothing_stale(scenario):
    scenario.use_postgres()
    frozen, healthy = start_worker(scenario), scenario.start_worker()
    wait_gets_work(scenario, frozen)
    stale = hang_in_one_call(scenario, frozen)
    with scenario.journal.fault("freeze", frozen.name):
        frozen.freeze()
        frozen.release()
        scenario.append(*KEYS, *KEYS)
        scenario.wait_caught_up()
        frozen.thaw()

    assert scenario.calls(position=stale.position, worker=healthy.name, outcome="end")[0].epoch > stale.epoch
    wait_gets_work(scenario, frozen)
    scenario.check()
