"""The options of the suite, and the threads that run its scenarios.

A scenario is a test with the argument `scenario`. It mostly waits, and has a cluster of its own, so several run at the
same time: all are queued at the start, and pytest's call of a test only waits for its outcome.
"""

import random
import shlex
import time
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import fields, replace

import pytest

pytest.register_assert_rewrite("suite")

from suite import changes, processes  # noqa: E402
from suite.scenario import Options, Scenario  # noqa: E402

OUTCOME = pytest.StashKey[Future]()
DURATION = pytest.StashKey[float]()


def pytest_addoption(parser):
    add = parser.getgroup("evener").addoption
    add("--evener", metavar="BINARY", help="Run the nodes with this program")
    add("--worker", metavar="COMMAND", type=shlex.split, help="Test this worker program")
    add("--postgres", metavar="URL", help="Create temporary databases on this PostgreSQL server")
    add("--other-worker", metavar="COMMAND", type=shlex.split, help="Also move a processor to this worker program")
    add("--seed", metavar="N", type=int, default=random.randrange(2**32), help="Draw the faults with this seed")
    add("--seeds", metavar="N", type=int, default=1, help="Draw the changes with this many seeds, from --seed on")
    add("--without", action="append", choices=changes.KINDS, default=[], help="Leave out this kind of change")
    add("--seconds", metavar="S", type=float, default=0, help="Draw further faults until this time has passed")
    add("--jobs", metavar="N", type=int, default=4, help="Run this many scenarios at the same time")


def pytest_report_header(config):
    return f"seed: {config.option.seed}"


def pytest_generate_tests(metafunc):
    if "seed" in metafunc.fixturenames:
        given = metafunc.config.option
        metafunc.parametrize("seed", range(given.seed, given.seed + given.seeds))


def pytest_collection_modifyitems(config, items):
    if not config.option.other_worker:
        deselected = [item for item in items if item.get_closest_marker("other_worker")]
        config.hook.pytest_deselected(items=deselected)
        items[:] = [item for item in items if item not in deselected]


@pytest.fixture
def scenario():
    """Marks a test as a scenario. Its thread passes the actual `Scenario`."""


@pytest.hookimpl(wrapper=True)
def pytest_runtestloop(session):
    given = session.config.option
    items = [item for item in session.items if "scenario" in item.fixturenames]
    if not items or given.collectonly or session.testsfailed:
        return (yield)
    if not (given.evener and given.worker and given.postgres):
        raise pytest.UsageError("the scenarios need --evener, --worker and --postgres; see tests/workers/README.md")
    options = Options(**{field.name: getattr(given, field.name) for field in fields(Options)})
    threads = ThreadPoolExecutor(given.jobs)
    for item in sorted(items, key=lambda item: not item.get_closest_marker("long")):
        item.stash[OUTCOME] = threads.submit(run, item, options)
    try:
        return (yield)
    finally:
        processes.interrupted.set()
        threads.shutdown(cancel_futures=True)


def run(item, options):
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    began = time.monotonic()
    try:
        with Scenario(replace(options, seed=parameters.get("seed", options.seed))) as scenario:
            item.obj(scenario=scenario, **parameters)
    finally:
        item.stash[DURATION] = time.monotonic() - began


def pytest_pyfunc_call(pyfuncitem):
    if OUTCOME not in pyfuncitem.stash:
        return None
    pyfuncitem.stash[OUTCOME].result()
    return True


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    """Makes `--durations` show the time of a scenario instead of the time that pytest has waited for it."""
    report = yield
    if call.when == "call":
        report.duration = item.stash.get(DURATION, report.duration)
    return report
