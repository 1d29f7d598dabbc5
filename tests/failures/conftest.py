"""The threads that run the cells. A cell mostly waits, and has its own cluster, so several run at the same time."""

import resource
from concurrent.futures import ThreadPoolExecutor

import pytest
from cell import Cell
from suite import processes


def pytest_addoption(parser):
    parser.addoption("--jobs", metavar="N", type=int, default=8, help="Run this many cells at the same time")


@pytest.fixture(scope="session")
def outcomes(request):
    """Queues all selected cells, and returns the future of each, by kind and scenario."""
    # The planned crashes must not fill the disk.
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    selected = [item.callspec.params for item in request.session.items if "outcomes" in item.fixturenames]
    threads = ThreadPoolExecutor(request.config.option.jobs)
    yield {(it["kind"], it["scenario"]): threads.submit(run, **it) for it in selected}
    processes.interrupted.set()
    threads.shutdown(cancel_futures=True)


def run(kind, scenario):
    with Cell(kind) as cell:
        scenario(cell)
