"""The lock for which the threads of handlers wait."""

import threading
import time

from evener.runtime import Threads


def test_a_thread_that_releases_the_lock_does_not_overtake_a_waiting_one():
    lock = Threads().lock()
    for _ in range(20):
        assert lock.acquire()
        waiting = threading.Thread(target=lock.acquire)
        waiting.start()
        while len(lock._turns) < 2:
            time.sleep(0.001)
        lock.release()
        assert not lock.acquire(timeout=0)
        waiting.join()
        lock.release()
