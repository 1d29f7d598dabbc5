"""Events that fail: their attempts, their causes, and the sequences beside them."""

import re

import pytest
from suite.processes import sleep
from suite.scenario import ABSENCE, FOREVER_MS, KEYS

UNITS = {"": 1, "MB": 10**6, "MiB": 2**20}


def sizes(text):
    """Returns the numbers in a text, as bytes."""
    found = re.findall(r"(\d[\d,]*(?:\.\d+)?) ?(MB|MiB)?", text)
    return [float(number.replace(",", "")) * UNITS[unit] for number, unit in found]


def test_emitting_too_much_sets_only_that_sequence_aside(scenario):
    scenario.declaration["retry"] = {"first": "50ms", "max": "50ms", "attempts": 2}
    scenario.start_worker()
    scenario.start_worker()
    # One is above the limit of an event, and one also above gRPC's usual limit of a message.
    too_large = {"large": 4_191_000, "huge": 5_000_000}
    for key, size in too_large.items():
        scenario.append(key, emit_bytes=size)
        scenario.append(key, *KEYS)
    scenario.append("small", emit_bytes=1000)
    scenario.wait("two sequences are dead", lambda: scenario.processor()["set_aside"]["dead"] >= 2)
    scenario.wait("the small event is emitted", lambda: scenario.cluster.read("types=big"))
    scenario.wait_handled(scenario.append(*KEYS), len(KEYS))

    letters = scenario.dead_letters()
    assert letters.keys() == too_large.keys()
    for key, size in too_large.items():
        for attempt in letters[key]["attempts"]:
            assert any(0.95 * size <= named <= 1.05 * size for named in sizes(attempt["cause"])), attempt
        assert len({call.position for call in scenario.calls(key=key)}) == 1, "its next event must wait"
    others = [call for call in scenario.calls() if call.key not in too_large]
    assert len({call.position for call in others}) == len(others)
    assert {call.attempt for call in others} == {1}
    assert len(scenario.cluster.read("types=big")) == 1


@pytest.mark.long
def test_the_absence_of_workers_uses_no_attempt_and_keeps_the_cause(scenario):
    scenario.declaration["retry"] = {"first": "200ms", "max": "200ms", "attempts": 1000}
    worker = scenario.start_worker()
    failing = scenario.append("failing", fail=1000)
    scenario.wait("the event is set aside", scenario.dead_letters)
    worker.stop()
    waiting = scenario.append("waiting")
    sleep(ABSENCE)

    failures = len(scenario.calls(position=failing))
    letters = scenario.dead_letters()
    assert letters.keys() == {"failing"}
    assert letters["failing"]["letters"][0]["attempts"] == failures
    for cause in [letters["failing"]["cause"], *(attempt["cause"] for attempt in letters["failing"]["attempts"])]:
        assert "planned" in cause.splitlines()[0]

    worker = scenario.start_worker()
    assert scenario.wait_call(position=failing, worker=worker.name).attempt == failures + 1
    assert scenario.wait_call(position=waiting).attempt == 1


def test_a_handler_chooses_the_delay_of_its_retry(scenario):
    scenario.declaration["retry"] = {"first": f"{FOREVER_MS}ms", "max": f"{FOREVER_MS}ms", "attempts": 3}
    scenario.start_worker()
    scenario.append("order", fail=1, retry_after_ms=1000)
    scenario.check()

    failed, again = scenario.calls()
    assert (failed.outcome, again.outcome, again.attempt) == ("failed", "end", 2)
    # A busy machine can only lengthen the delay. The margin is for the node's clock, which is read in steps.
    assert again.began_us - failed.began_us >= 500_000
