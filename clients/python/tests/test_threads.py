"""The threads in which handlers run."""

import queue
import threading
import time

from evener import runtime

TIMEOUT = 30


def burst(threads, count):
    """Runs jobs at the same time, and returns their threads."""
    barrier, used = threading.Barrier(count), queue.SimpleQueue()

    async def job():
        barrier.wait(TIMEOUT)
        used.put(threading.current_thread())

    for _ in range(count):
        threads.spawn(job)
    return [used.get(timeout=TIMEOUT) for _ in range(count)]


def test_the_threads_of_a_burst_end_although_jobs_keep_coming(monkeypatch):
    monkeypatch.setattr(runtime, "THREAD_IDLE_TIME", 0.5)
    threads = runtime.Threads()
    used, deadline = burst(threads, 12), time.monotonic() + TIMEOUT
    while sum(thread.is_alive() for thread in used) > 2:
        assert time.monotonic() < deadline
        burst(threads, 1)
        time.sleep(0.005)
    threads.close()


def test_no_job_is_lost_to_a_thread_that_is_ending(monkeypatch):
    monkeypatch.setattr(runtime, "THREAD_IDLE_TIME", 0.0001)
    threads = runtime.Threads()
    for _ in range(1000):
        assert len(set(burst(threads, 3))) == 3


def test_closing_ends_all_threads():
    threads = runtime.Threads()
    used = burst(threads, 12)
    threads.close()
    for thread in used:
        thread.join(TIMEOUT)
        assert not thread.is_alive()
