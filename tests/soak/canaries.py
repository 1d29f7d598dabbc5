"""Searches files for the random strings in the payloads of erased events."""

import os
import re
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from control import require

CANARY = re.compile(rb"canary-[0-9a-f]{16}")


def check_erased(folders: Iterable[Path], erased: set[str], kept: set[str]) -> None:
    """Checks that no file has an erased canary. The search must find the kept ones, or it would prove nothing."""
    found: set[str] = set()
    for folder in folders:
        searched = 0
        # Running nodes replace their files, and MinIO removes the folder of an object, at which `rglob` would fail.
        for file in (Path(parent, name) for parent, _, names in os.walk(folder) for name in names):
            with suppress(FileNotFoundError):
                content = file.read_bytes()
                canaries = {canary.decode() for canary in CANARY.findall(content)}
                require(not canaries & erased, f"{file} has erased bytes: {sorted(canaries & erased)[:5]}")
                found |= canaries
                searched += len(content)
        # A node may have no canary, if all chunks with one are archived.
        require(searched > 0, f"the search for erased bytes finds nothing to read in {folder}")
    # MinIO puts checksums between the blocks of an object, and a chunk may move while it is searched.
    seen = len(kept & found)
    require(seen > len(kept) / 2, f"the search for erased bytes finds only {seen} of {len(kept)} other canaries")
