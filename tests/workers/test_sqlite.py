"""A projection in SQLite. The random runs cover PostgreSQL."""

import pytest
from suite.scenario import KEYS


@pytest.mark.long
def test_a_projection_in_sqlite_is_exact_through_kills(scenario):
    scenario.use_sqlite()
    scenario.append("failing", fail=1)
    for is_in_handler in (False, True, False):
        # A backlog keeps the worker busy, so that a kill is likely to fall next to a commit.
        worker = scenario.launch_worker()
        scenario.append(*KEYS * 2)
        scenario.wait_call(worker=worker.name, outcome="end")
        if is_in_handler:
            with scenario.load():
                scenario.hang(worker)
        with scenario.journal.fault("kill", worker.name):
            worker.kill()

    worker, node = scenario.start_worker(), scenario.cluster.nodes[0]
    scenario.append(*KEYS * 2)
    scenario.wait_call(worker=worker.name, outcome="end")
    with scenario.journal.fault("kill node", node.name):
        node.kill()
        node.start()
    scenario.check()
