"""How many calls a worker makes at a time, and which ones begin."""

import time
from collections import Counter

from suite.processes import sleep
from suite.scenario import PROCESSOR

SLOTS = 16
#: How long after a pause a call may still begin, in microseconds.
PAUSE_US_MAX = 500_000


def keys(prefix, count):
    return [f"{prefix}-{number}" for number in range(count)]


def start_worker(scenario):
    """Starts a worker, and waits until it has segments on all nodes, which divide its slots."""
    worker = scenario.start_worker()

    def is_settled():
        shares = [entry["segments"] for entry in scenario.connections(worker)]
        is_even = len(shares) == len(scenario.cluster.nodes) and max(shares) - min(shares) <= 1
        return is_even and sum(shares) == len(scenario.processor()["segments"])

    scenario.wait("the segments are balanced", is_settled)
    return worker


def keys_of_one_segment(scenario, count):
    """Lets the worker handle an event of many keys, and returns some that share a segment."""
    candidates = keys("key", 32 * count)
    scenario.wait_handled(scenario.append(*candidates), len(candidates))
    scenario.wait_caught_up()
    [(segment, _)] = Counter(call.segment for call in scenario.calls()).most_common(1)
    return [call.key for call in scenario.calls(segment=segment)][:count]


def hanging_calls(scenario, worker, keys, at_least):
    """Returns the calls that begin for an event of each key while none ends."""
    worker.hang()
    scenario.append(*keys)
    scenario.wait(f"{at_least} calls overlap", lambda: len(scenario.calls(ended=None)) >= at_least)
    sleep(1)
    calls = scenario.calls(ended=None)
    worker.release()
    return calls


def test_a_worker_makes_as_many_calls_as_it_has_slots(scenario):
    worker = start_worker(scenario)
    assert len(hanging_calls(scenario, worker, keys("key", 400), SLOTS)) == SLOTS
    scenario.check_no_repeats()


def test_calls_of_one_segment_overlap_by_default(scenario):
    worker = start_worker(scenario)
    # The other two nodes keep half of their five or six slots.
    slots = SLOTS - 2 * 3
    calls = hanging_calls(scenario, worker, keys_of_one_segment(scenario, 2 * SLOTS), slots)
    assert len(calls) == slots and len({call.segment for call in calls}) == 1
    scenario.check_no_repeats()


def test_a_declared_segment_has_one_call_at_a_time(scenario):
    scenario.declaration["segments"] = 1
    worker = start_worker(scenario)
    assert len(hanging_calls(scenario, worker, keys("key", 40), 1)) == 1
    scenario.check_no_repeats()
    assert [call.position for call in scenario.calls()] == list(range(40))


def test_a_stated_concurrency_takes_effect_in_one_segment(scenario):
    scenario.declaration["segments"], scenario.concurrency = 1, 24
    worker = start_worker(scenario)
    assert len(hanging_calls(scenario, worker, keys("key", 100), 24)) == 24
    scenario.check_no_repeats()


def test_other_keys_of_its_segment_overtake_a_slow_key(scenario):
    start_worker(scenario)
    slow, *others = keys_of_one_segment(scenario, 8)
    first = scenario.append(*[slow] * 4, sleep_ms=3000)
    scenario.wait_call(position=first)
    scenario.wait_handled(scenario.append(*others * 10), 10 * len(others))
    scenario.check_no_repeats()

    [last] = scenario.calls(position=first + 3)
    assert all(call.ended < last.began for call in scenario.calls() if call.key != slow)


def test_slow_keys_that_fill_the_part_of_a_node_leave_the_other_slots_to_quick_ones(scenario):
    start_worker(scenario)
    same_segment = keys_of_one_segment(scenario, 12)
    slow, quick = same_segment[:8], same_segment[8:]
    first = scenario.append(*slow, sleep_ms=15_000)
    scenario.wait_handled(scenario.append(*quick * 10), 10 * len(quick))
    scenario.check_no_repeats()

    first_end = min(call.ended for call in scenario.calls() if call.key in slow and call.position >= first)
    assert all(call.ended < first_end for call in scenario.calls() if call.key in quick)


def test_a_pause_stops_a_fast_worker_that_has_turned_slow(scenario):
    # Without a gap after the quick events, the node sends slow ones ahead, too.
    scenario.append(*keys("quick", 2000))
    slow = scenario.append(*keys("slow", 400), sleep_ms=300)
    scenario.start_worker()
    scenario.wait("the calls are slow", lambda: sum(call.position >= slow for call in scenario.calls()) >= SLOTS)
    scenario.cluster.change(f"/processors/{PROCESSOR}/pause")
    paused_us = time.time_ns() // 1000
    sleep(3)

    assert [call for call in scenario.calls() if call.began_us > paused_us + PAUSE_US_MAX] == []
    assert len(scenario.calls()) < len(scenario.events), "the pause must meet a backlog"
    scenario.cluster.change(f"/processors/{PROCESSOR}/resume")
    scenario.check_no_repeats()
