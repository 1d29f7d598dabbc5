"""What a worker declares of its processor: the nodes check it, and a missing processor is created from it."""

import inspect
import logging
import threading
from collections.abc import Mapping
from typing import Any

from ..api import Admin
from ..error import EvenerError
from ..servers import Server
from ..typed import widened
from ..values import to_json
from .handlers import Handlers

log = logging.getLogger("evener")

UNKNOWN_PROCESSOR, EXISTS = "EV0300", "EV0301"
#: The options of `admin.processor_create` that describe the request, and not the processor.
REQUEST_OPTIONS = ("dry_run", "operation", "reason", "remote", "timeout")


class Declaration:
    """Creates a processor that is missing at the start. One that an operator deletes later stays deleted."""

    def __init__(self, admin: Admin, name: str, create: Mapping[str, Any] | bool, handlers: Handlers):
        options, implied = {} if isinstance(create, bool) else dict(create), handlers.declared()
        for part in handlers.parts.values():
            options = widened(options, part.classes)
            if options.get("criteria"):
                options["criteria"] = [widened(item, part.classes) for item in options["criteria"]]
        # An unknown option is refused even if the processor exists.
        inspect.signature(admin.processor_create).bind(name, **options)
        self._admin, self._is_wanted = admin, create is not False
        self._options = _merged({key: value for key, value in options.items() if value is not None}, implied)
        self._fields = {key: value for key, value in self._options.items() if key not in REQUEST_OPTIONS}
        self._encoded = to_json(self._fields) if self._fields else ""
        #: The stored types that the worker handles or has chosen to ignore; none if it takes all.
        self.types = _known_types(self._options, implied.get("types", []))
        self.has_segments = "segments" in self._options
        #: The name in the offer.
        self.name = _versioned(name, self._options.get("version"))
        self._plain_name = name.partition("@")[0] if "version" in self._options else name
        self._creating, self._lock = threading.Lock(), threading.Lock()
        self._repeated: set[Server] = set()
        self._logged: set[str] = set()
        self._was_accepted = False
        self.has_existed = False

    def encoded(self) -> str:
        """Returns the field of the next offer. A worker that connects again must not undo an operator's change."""
        return "" if self._was_accepted else self._encoded

    def accepted(self, accepted: Any) -> None:
        """Logs what a node says about the declaration."""
        with self._lock:
            self._was_accepted = True
            for note in accepted.notes:
                if note not in self._logged:
                    self._logged.add(note)
                    log.warning("%s: %s", self.name, note)

    def resolve(self, server: Server, error: Exception) -> Exception | None:
        """Returns what remains of a server's refusal: None if the offer should be repeated at once."""
        is_missing = isinstance(error, EvenerError) and error.code == UNKNOWN_PROCESSOR
        with self._creating:
            if not is_missing or not self._is_wanted or server in self._repeated:
                return error
            try:
                if not self.has_existed:
                    self._create()
            except EvenerError as refused:
                # Another worker was first. The next offer is checked against its processor.
                if refused.code != EXISTS:
                    return refused
            self.has_existed = True
            self._repeated.add(server)
            return None

    def _create(self) -> None:
        self._admin.processor_create(self._plain_name, **{**self._options, "remote": True})
        # A warning is shown even if logging is not configured, and a misspelled name handles all events again.
        log.warning("created the processor %s%s", self.name, self._encoded and f" with {self._encoded}")


def _merged(options: dict[str, Any], implied: dict[str, Any]) -> dict[str, Any]:
    selected = [options.get("types", ()), *(item.get("types") or () for item in options.get("criteria", ()))]
    if any(isinstance(kind, type) for types in selected for kind in types):
        raise TypeError("`create` takes the names of types: pass their classes as `work(…, types=[…])`")
    for key in ("sequencing", "components"):
        if key in options and key in implied and options[key] != implied[key]:
            raise ValueError(f"`create` has the {key} {options[key]!r}, but the handlers have {implied[key]!r}")
    if "types" in options or "criteria" in options:
        missing = [kind for kind in implied.get("types", ()) if not _selects(options, kind)]
        if missing:
            raise ValueError(f"the handlers take the types {missing}, but `create` does not select them")
        implied = {key: value for key, value in implied.items() if key != "types"}
    return {**implied, **options}


def _known_types(options: dict[str, Any], handled: list[str]) -> list[str]:
    selected = [item.get("types") or () for item in options.get("criteria") or [options]]
    return sorted(set(handled).union(*selected)) if handled or all(selected) else []


def _selects(options: dict[str, Any], kind: str) -> bool:
    return any(not item.get("types") or kind in item["types"] for item in options.get("criteria") or [options])


def _versioned(name: str, version: Any) -> str:
    if version is None:
        return name
    if type(version) is not int or version < 1:
        raise ValueError(f"`version` is {version!r}: it must be a number from 1")
    plain, _, named = name.partition("@")
    if named and named != str(version):
        raise ValueError(f"the name {name} has another version than `create`, which has {version}")
    return f"{plain}@{version}" if version > 1 else name
