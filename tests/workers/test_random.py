"""Random faults of workers and of the cluster, and random changes of the database and of the application."""

import pytest
from suite import faults
from suite.changes import Changes


@pytest.mark.long
@pytest.mark.parametrize("batch", [None, 256], ids=["single", "batches"])
def test_a_projection_is_exact_under_random_faults(scenario, batch):
    scenario.use_postgres()
    scenario.batch = batch
    scenario.declaration["deadline"] = f"{faults.DEADLINE_MS}ms"
    # Handlers take some time, so that faults meet running ones. A full batch must still meet its deadline.
    with scenario.load(sleep_ms=2 if batch else 30):
        faults.inject(scenario)
    # A state that has this event also has the last reset.
    scenario.append("last")
    scenario.check()
    assert {fault.kind for fault in scenario.journal.faults()} == faults.KINDS


@pytest.mark.long
def test_caught_up_means_exact_under_random_changes(scenario, seed):
    changes = Changes(scenario, seed)
    try:
        changes.run()
    except Exception as error:
        error.add_note(f"after: {', '.join(changes.history)}")
        raise
