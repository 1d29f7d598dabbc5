"""The check of the suites, with bad samples."""

import json
import unittest
from collections import Counter

from check_suites import orphans, selected

SOURCE = '#[test]\nfn a() {}\nfn helper() {}\n  #[tokio::test(start_paused = true)]\n#[ignore = "x"]\nasync fn b() {}'


class Orphans(unittest.TestCase):
    def test_an_unlisted_test_is_named(self):
        self.assertEqual(orphans({"x.rs": SOURCE}, Counter("ab")), [])
        self.assertEqual(orphans({"x.rs": SOURCE}, Counter("a")), ["x.rs: b"])

    def test_another_test_with_its_name_does_not_hide_it(self):
        self.assertEqual(orphans({"x.rs": SOURCE, "y.rs": SOURCE}, Counter("abb")), ["x.rs: a", "y.rs: a"])

    def test_a_script_needs_a_runner(self):
        files = ["tests/workers/test_a.py", "examples/test_a.py", "examples/a.test.mjs"]
        self.assertEqual(orphans(dict.fromkeys(files, ""), Counter()), files[1:])

    def test_an_ignored_or_filtered_test_is_not_selected(self):
        cases = {f"module::{status}": {"filter-match": {"status": status}} for status in ["matches", "mismatch"]}
        self.assertEqual(list(selected(json.dumps({"rust-suites": {"x": {"testcases": cases}}}))), ["matches"])
