"""The second release of an application: resets, added types, versions and an operator's edits."""

import itertools

import pytest
from suite.operator import Operator
from suite.scenario import ADDED, KEYS, PROCESSOR


@pytest.mark.parametrize("to", [0, 7])
def test_a_reset_without_a_hook_replays_its_events(scenario, to):
    scenario.has_hook = False
    operator = Operator(scenario)
    scenario.start_worker()
    operator.advance()
    operator.reset(to)
    operator.check()
    assert sorted(call.position for call in scenario.calls(replaying=True)) == list(range(to, len(KEYS)))


@pytest.mark.parametrize("case", ["single", "batches", "restarted nodes", "different nodes"])
def test_an_added_type_waits_visibly_for_a_worker_that_handles_it(scenario, case):
    scenario.batch = 256 if case == "batches" else None
    operator, cluster = Operator(scenario), scenario.cluster
    old_urls, new_urls = (node.url if case == "different nodes" else cluster.urls for node in cluster.nodes[:2])
    old = scenario.start_worker(EVENER_SERVER=old_urls)
    operator.advance()
    operator.add_type()
    if case == "restarted nodes":
        for node in cluster.nodes:
            cluster.restart(node)
    first = scenario.append(*KEYS, kind=ADDED)
    scenario.append(*KEYS)

    def names_the_type():
        segments = operator.segments()
        assert min(it["token"] for it in segments) <= first, "the processor has passed an event that nobody handles"
        return any(it["state"] == "stalled" and ADDED in (it.get("reason") or "") for it in segments)

    scenario.wait("a stalled segment names the type", names_the_type)
    assert cluster.run("wait", "caught-up", PROCESSOR, "--strict", "--timeout=1s", check=False).returncode != 0
    scenario.start_worker(EVENER_SERVER=new_urls)
    operator.check()
    for kind in (ADDED, "step", ADDED):
        scenario.append(*KEYS, kind=kind)
    operator.check()
    old.stop()
    assert {call.attempt for call in scenario.calls()} <= {1, None}


@pytest.mark.parametrize("is_promoted", [True, False], ids=["afterwards", "at once"])
def test_a_promotion_offers_to_handle_the_events_of_an_added_type(scenario, is_promoted):
    run, version, lengths = scenario.cluster.run, f"{PROCESSOR}@2", itertools.count(1)

    def append():
        # The length of an emitted event identifies its cause.
        for key, kind in itertools.product(KEYS[:5], ["step", ADDED]):
            scenario.append(key, kind=kind, emit_bytes=next(lengths))

    def check_emitted_once():
        run("wait", "caught-up", version, "--strict")
        emitted = sorted(len(event["data"]) for event in scenario.cluster.read("types=big"))
        assert emitted == list(range(1, len(scenario.events) + 1))

    scenario.start_worker()
    append()
    scenario.declaration |= {"version": 2, "types": ["step", ADDED]}
    scenario.start_worker()
    append()
    run("wait", "caught-up", PROCESSOR, version)
    if is_promoted:
        output = run("processor", "promote", PROCESSOR).stdout
        assert ADDED in output and "--handle-added" in output, output
        append()
        run("wait", "caught-up", version)
    run("processor", "promote", version, "--handle-added")
    check_emitted_once()
    # Whether or not a repetition is refused, it must not emit anything.
    run("processor", "promote", version, "--handle-added", check=False)
    append()
    check_emitted_once()


def test_an_edit_by_an_operator_holds_until_the_declaration_changes(scenario):
    def on_error_after_restart(**changes):
        scenario.declaration |= changes
        worker = scenario.start_worker()
        scenario.wait_handled(scenario.append("order"))
        worker.stop()
        # A state that has this event also has the effect of the declaration.
        scenario.append("order")
        return scenario.processor()["definition"]["on_error"]

    assert on_error_after_restart(on_error="skip") == "skip"
    scenario.cluster.run("processor", "edit", PROCESSOR, "--on-error", "stop")
    assert on_error_after_restart() == "stop"
    for node in scenario.cluster.nodes:
        scenario.cluster.restart(node)
    assert on_error_after_restart(deadline="45000ms") == "stop"
    assert on_error_after_restart(on_error="set-aside") == "set-aside"
