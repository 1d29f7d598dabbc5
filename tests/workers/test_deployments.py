"""Workers that replace each other under load."""

import pytest
from suite.processes import sleep
from suite.scenario import ABSENCE

concurrencies = pytest.mark.parametrize("concurrency", [None, 1, 8])


def stop_in_handler(scenario, worker):
    """Sends SIGTERM while handlers run, and lets them finish only once the worker has had time to react."""
    scenario.wait_working(worker)
    scenario.hang(worker)
    worker.terminate()
    sleep(0.5)
    worker.release()
    worker.stop()


@concurrencies
def test_an_overlapping_deployment_repeats_nothing(scenario, concurrency):
    scenario.concurrency = concurrency
    first = scenario.start_worker()
    with scenario.load(sleep_ms=50):
        second = scenario.start_worker()
        stop_in_handler(scenario, first)
        third = scenario.launch_worker()
        scenario.wait_working(second)
        scenario.wait_working(third)
        second.stop()
        scenario.wait_working(third)
    scenario.check_no_repeats()


@pytest.mark.long
@concurrencies
def test_a_deployment_with_a_gap_repeats_nothing(scenario, concurrency):
    scenario.concurrency = concurrency
    old = scenario.start_worker()
    with scenario.load(sleep_ms=10):
        stop_in_handler(scenario, old)
        sleep(ABSENCE)
        scenario.wait_working(scenario.launch_worker())
    scenario.check_no_repeats()


@pytest.mark.other_worker
def test_a_processor_moves_to_another_client_without_a_replay(scenario):
    scenario.use_postgres()
    old = scenario.start_worker()
    with scenario.load(sleep_ms=10):
        scenario.wait_working(old, calls=20)
        new = scenario.start_worker(scenario.options.other_worker)
        scenario.wait_working(new)
        stop_in_handler(scenario, old)
        scenario.wait_working(new, calls=20)
    scenario.check_no_repeats()

    stored = scenario.projection.connection.execute("SELECT DISTINCT processor FROM evener_checkpoints").fetchall()
    assert len(set(stored) - {("evener/version",)}) == 1, "both clients must use the same rows"
