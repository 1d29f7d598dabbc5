"""What a worker says about itself and its processor."""

import re
import socket

from suite.scenario import KEYS, PROCESSOR

SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600}


def seconds(duration):
    return sum(float(number) * SECONDS[unit] for number, unit in re.findall(r"([\d.]+)(ms|s|m|h)", duration))


def test_a_worker_gets_the_version_that_it_declares(scenario):
    scenario.append(*KEYS)
    old = scenario.start_worker()
    scenario.wait_caught_up()
    scenario.declaration["version"] = 2
    new = scenario.start_worker()
    scenario.append(*KEYS)
    scenario.wait_caught_up()
    scenario.wait_caught_up(f"{PROCESSOR}@2")

    assert {entry["processor"] for entry in scenario.connections(new)} == {f"{PROCESSOR}@2"}
    for worker in (old, new):
        assert sorted(call.position for call in scenario.calls(worker=worker.name)) == list(range(2 * len(KEYS)))
        assert re.search("creat", worker.log(), re.IGNORECASE), "a worker must log that it has created a processor"


def test_a_changed_declaration_is_applied_or_reported(scenario):
    scenario.declaration["segments"] = 6
    scenario.start_worker().stop()
    retry = {"first": "2000ms", "max": "7000ms", "attempts": 4}
    scenario.declaration = {"segments": 2, "deadline": "45000ms", "retry": retry}
    worker = scenario.start_worker()

    def is_applied():
        definition = scenario.processor()["definition"]
        retry = definition["retry"]
        stored = (seconds(definition["deadline"]), seconds(retry["first"]), seconds(retry["max"]), retry["attempts"])
        return stored == (45, 2, 7, 4)

    scenario.wait("the deadline and the retries are changed", is_applied)
    scenario.wait("the worker warns about the segments", lambda: "segments" in worker.log())
    assert 0 < scenario.wait_call(position=scenario.append("order")).deadline_ms <= 45_000
    assert len(scenario.processor()["segments"]) == 6


def test_a_worker_is_refused_if_its_processor_lacks_its_events(scenario):
    scenario.cluster.change("/processors", name=PROCESSOR, remote=True, types=["other"])
    worker = scenario.launch_worker()

    assert worker.exit_status() != 0
    assert "EV0301" in worker.log()


def test_one_process_is_one_worker_named_after_its_host_and_pid(scenario):
    worker = scenario.launch_worker(EVENER_WORKER=None)

    def on_all_nodes():
        listed = scenario.connections()
        return len(listed) >= 3 and listed

    listed = scenario.wait("the worker is connected to all nodes", on_all_nodes)
    connections = sorted((entry["node"], entry["name"]) for entry in listed)
    assert connections == [(node.name, f"{socket.gethostname()}:{worker.pid}") for node in scenario.cluster.nodes]
