"""Fails if the sources have a test that no suite runs.

It compares the sources with the tests that nextest has listed. That finds tests in an undeclared module, in a target
with `test = false`, in a crate that no suite selects, or behind a feature that no suite enables.
"""

import argparse
import json
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path

RUST_TEST = re.compile(r"^\s*#\[(?:tokio::)?test\b.*?\bfn (\$?\w+)", re.MULTILINE | re.DOTALL)
SCRIPT_TEST = re.compile(r"(^|/)test_[^/]*\.py$|\.test\.[cm]?[jt]s$")

#: The folders whose tests another runner finds, and the file that starts it.
RUNNERS = {
    ".ci": ".ci/run",
    "clients/python/tests": "tests/tests/accept/workers.rs",
    "clients/typescript/tests": "tests/tests/accept/workers.rs",
    "deploy/release": "deploy/release/check",
    "examples/python": "tests/tests/accept/orders.rs",
    "tests/compat": "tests/compat/run",
    "tests/compat/programs": "tests/compat/programs/run",
    "tests/failures": "tests/tests/accept/failures.rs",
    "tests/figures": "tests/figures/run",
    "tests/soak": "tests/soak/run",
    "tests/workers": "tests/tests/accept/workers.rs",
}


def selected(listing: str) -> Iterator[str]:
    """Yields the function names of the tests that nextest would run."""
    for executable in json.loads(listing)["rust-suites"].values():
        for path, case in executable["testcases"].items():
            if case["filter-match"]["status"] == "matches":
                yield path.rpartition("::")[2]


def orphans(sources: Mapping[str, str], listed: Counter[str]) -> list[str]:
    """Returns the tests that are written more often than they are listed. Names that a macro supplies are skipped."""
    files = [file for file in sources if str(Path(file).parent) not in RUNNERS]
    tests = [(file, name) for file in files if file.endswith(".rs") for name in RUST_TEST.findall(sources[file])]
    missing = Counter(name for _, name in tests if not name.startswith("$")) - listed
    return [f"{file}: {name}" for file, name in tests if name in missing] + list(filter(SCRIPT_TEST.search, files))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("lists", nargs="+", type=Path, help="output of `nextest list --message-format json`")
    parser.add_argument("--only", nargs="+", default=[""], help="check only these folders")
    parser.add_argument("--except", nargs="+", default=[], dest="others", help="leave these folders to other suites")
    args = parser.parse_args()
    git = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    sources = {
        file: Path(file).read_text(encoding="utf-8")
        for file in subprocess.check_output(git, text=True).split("\0")
        if file.startswith(tuple(args.only)) and not file.startswith(tuple(args.others))
        if (file.endswith(".rs") or SCRIPT_TEST.search(file)) and Path(file).exists()
    }
    listed = Counter(name for file in args.lists for name in selected(file.read_text(encoding="utf-8")))
    if found := orphans(sources, listed):
        sys.exit("\n  ".join(["error: no suite runs these tests; see 'Suites' in tests/README.md", *found]))
    print(f"every test in {len(sources)} files belongs to a suite")


if __name__ == "__main__":
    main()
