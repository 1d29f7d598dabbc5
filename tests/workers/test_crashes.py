"""An event that ends the process of its worker, which a supervisor restarts."""

import pytest
from suite.processes import wait

#: The events before and after the bad one. The first ones let the runs of a worker that takes them grow.
BEFORE, AFTER = 1200, 400


@pytest.mark.parametrize("declared", [{}, {"segments": 16}], ids=["automatic", "fixed"])
@pytest.mark.parametrize("attempts", [1, 2])
@pytest.mark.parametrize("on_error", ["set-aside", "skip"])
def test_only_the_event_that_ends_its_worker_is_blamed(scenario, on_error, attempts, declared):
    retry = {"first": "50ms", "max": "50ms", "attempts": attempts}
    scenario.declaration |= {"on_error": on_error, "retry": retry, **declared}
    scenario.append(*(f"before-{number}" for number in range(BEFORE)))
    scenario.append("bad", crash=True)
    scenario.append(*(f"after-{number}" for number in range(AFTER)))
    worker = scenario.launch_worker()

    def is_settled():
        nonlocal worker
        if worker.has_exited():
            worker = scenario.launch_worker()
        # The first worker creates the processor.
        if not scenario.calls(key="bad"):
            return False
        processor = scenario.processor()
        is_passed = all(segment["token"] > BEFORE + AFTER for segment in processor["segments"])
        # A token also passes an event that is parked while it runs.
        is_blamed = processor["set_aside"]["dead"] or processor["skipped"]
        return is_passed and is_blamed and processor["set_aside"]["letters"] == processor["set_aside"]["dead"]

    wait("every event is handled, dead or skipped", is_settled, lambda: len(scenario.calls(outcome="end")))
    assert scenario.dead_letters().keys() == ({"bad"} if on_error == "set-aside" else set())
    assert scenario.processor()["skipped"] == (1 if on_error == "skip" else 0)
