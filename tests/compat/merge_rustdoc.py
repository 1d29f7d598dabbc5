"""Prints the rustdoc JSON of a crate as if the other crates in its folder were its private modules.

    merge_rustdoc.py FOLDER/CRATE.json

cargo-semver-checks does not follow re-exports across crates. Without this, it reports an item that moved to another
crate as missing, and never checks one that was there already.
"""

import gc
import json
import sys
from collections import defaultdict
from itertools import count
from pathlib import Path
from typing import Any

Json = dict[str, Any]

LOCAL = 0


class Merged:
    """The items of several crates, with one id each."""

    def __init__(self, names: list[str]) -> None:
        self.ids: dict[object, int] = defaultdict(count().__next__)
        self.crate_ids = defaultdict(count(LOCAL + 1).__next__, dict.fromkeys(names, LOCAL))
        self.index: dict[int, Json] = {}
        self.paths: dict[int, Json] = {}
        self.external_crates: dict[int, Json] = {}

    def add(self, name: str, crate: Json) -> int:
        """Adds the items of a crate; returns the id of its root."""

        def renumber(value: Any) -> Any:
            if isinstance(value, dict):
                return {key: renumber(part) for key, part in value.items()}
            if isinstance(value, list):
                return [renumber(part) for part in value]
            if type(value) is not int:
                return value
            # Each crate has its own ids, but all agree on the path of a definition.
            known = crate["paths"].get(str(value))
            return self.ids[(known["kind"], *known["path"]) if known else (name, value)]

        crate_ids = {LOCAL: LOCAL}
        for key, external in crate["external_crates"].items():
            crate_ids[int(key)] = crate_id = self.crate_ids[external["name"]]
            if crate_id != LOCAL:
                self.external_crates[crate_id] = external
        for key, path in crate["paths"].items():
            self.paths[renumber(int(key))] = path | {"crate_id": crate_ids[path["crate_id"]]}
        for item in crate["index"].values():
            # Every number in these fields is an id.
            item |= {field: renumber(item[field]) for field in ("id", "inner", "links", "visibility")}
            if item["crate_id"] == LOCAL or item["id"] not in self.index:
                self.index[item["id"]] = item | {"crate_id": crate_ids[item["crate_id"]]}
        return int(renumber(crate["root"]))

    def link_implementations(self) -> None:
        """Lists each implementation with its type and its trait, whose crates may not know it."""
        for key, item in self.index.items():
            if impl := item["inner"].get("impl"):
                for path in (impl["for"].get("resolved_path"), impl["trait"]):
                    if path and path["id"] in self.index and key not in (known := impls_of(self.index[path["id"]])):
                        known.append(key)

    def check_reexports(self) -> None:
        """Exits if a re-export has lost its target, which would then go unchecked."""
        for item in self.index.values():
            target = item["inner"].get("use", {}).get("id")
            if target in self.paths and self.paths[target]["crate_id"] == LOCAL and target not in self.index:
                sys.exit(f"failed to find the definition of {'::'.join(self.paths[target]['path'])}")


def merge(facade: Path) -> Json:
    """Returns the rustdoc JSON in `facade`, with the items of the files beside it."""
    crates = {file.stem: load(file) for file in facade.parent.glob("*.json")}
    merged = Merged(list(crates))
    roots = {name: merged.add(name, crates[name]) for name in sorted(crates)}
    merged.link_implementations()
    merged.check_reexports()
    for name, root in roots.items():
        merged.index[root]["inner"]["module"]["is_crate"] = name == facade.stem
    return crates[facade.stem] | {
        "root": roots[facade.stem],
        "index": merged.index,
        "paths": merged.paths,
        "external_crates": merged.external_crates,
    }


def load(file: Path) -> Json:
    """Reads a crate without each type's copies of blanket implementations, which are most of the file."""
    crate: Json = json.loads(file.read_bytes())
    index = {key: item for key, item in crate["index"].items() if not item["inner"].get("impl", {}).get("blanket_impl")}
    for key, item in index.items():
        if item["inner"].get("proc_macro", {}).get("kind") == "derive":
            # Rustdoc lists the path of a derive under another id.
            crate["paths"][key] = {"crate_id": LOCAL, "kind": "proc_derive", "path": [file.stem, item["name"]]}
        impls_of(item)[:] = [impl for impl in impls_of(item) if str(impl) in index]
    return crate | {"index": index}


def impls_of(item: Json) -> list[int]:
    """Returns the list in which a type or a trait keeps its implementations."""
    ((kind, inner),) = item["inner"].items()
    field = {"struct": "impls", "enum": "impls", "union": "impls", "trait": "implementations"}.get(kind)
    return inner[field] if field else []


if __name__ == "__main__":
    # There are millions of objects, and no cycles.
    gc.disable()
    print(json.dumps(merge(Path(sys.argv[1]))))
