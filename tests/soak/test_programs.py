"""Wrong exit statuses and failed backups are noticed. Shell scripts stand in for the nodes and the programs."""

import tempfile
import unittest
from pathlib import Path
from unittest.mock import Mock

from cluster import wait_removed
from control import Violation, wait
from processes import Processes
from programs import BACKUP, BRIDGES, PREFIX, Programs


class Case(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.processes = Processes(Path(folder.name))
        self.addCleanup(self.processes.close)
        self.programs = Programs(self.processes, Mock(), "", 1)

    def start(self, name: str, script: str) -> None:
        """Starts a program that runs a script, and then waits for a signal."""
        (self.processes.logs / f"{name}.log").unlink(missing_ok=True)
        process = self.processes.start(name, "sh", "-c", f"{script}; tail -f /dev/null & echo ready; wait")
        wait(f"{name} is ready", lambda: "ready" in process.output())
        self.programs.running[name] = process


class Stop(Case):
    def test_bridges_exit_with_0_and_the_signal_ends_the_backups(self) -> None:
        for name, script in [*((name, "trap 'exit 0' TERM") for name in BRIDGES), (BACKUP, "true")]:
            self.start(name, script)
            self.programs.stop(name)

    def test_any_other_status(self) -> None:
        cases = [(BRIDGES[0], "trap 'exit 6' TERM", 6), (BRIDGES[1], "true", -15), (BACKUP, "trap 'exit 1' TERM", 1)]
        for name, script, status in cases:
            self.start(name, script)
            with self.subTest(name), self.assertRaisesRegex(Violation, f"{name} exited with {status} after SIGTERM"):
                self.programs.stop(name)


class Backups(Case):
    def test_a_backup_that_an_error_names_is_not_complete(self) -> None:
        done, failed = (f"{PREFIX}/2026-01-31T08000{second}.123Z" for second in range(2))
        lines = [f"{done}: backup of cluster c", f"error[EV0411]: {failed}: timed out", "the next backup starts in 9s"]
        self.start(BACKUP, "; ".join(f"echo '{line}'" for line in lines))
        self.assertEqual((self.programs.backups(), self.programs.failed_backups()), ([done], 1))


class Removal(Case):
    def remove(self, script: str) -> bool:
        return wait_removed(self.processes.start("n1", "sh", "-c", script))

    def test_a_node_leaves_or_reports_that_it_was_removed(self) -> None:
        self.assertTrue(self.remove("exit 0"))
        self.assertFalse(self.remove("echo 'error[EV0514]: node n1 was removed'; exit 4"))

    def test_another_refusal_a_crash_and_a_panic(self) -> None:
        for script, status in [("exit 4", 4), ("kill -s KILL $$", -9), ("echo 'error[EV0514]'; exit 101", 101)]:
            with self.subTest(script), self.assertRaisesRegex(Violation, f"exited with {status} after its removal"):
                self.remove(script)
