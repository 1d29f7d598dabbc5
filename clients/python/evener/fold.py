"""The state that a load folds from the events of a stream, or from those that match, as far as they are read."""

import logging
from collections.abc import Iterable
from copy import deepcopy
from typing import Any, NamedTuple
from uuid import UUID

from . import calls
from .aggregates import PROCESS_ENDED, AggregateType, Loaded, evolve
from .decoding import decode, lacks_fields
from .error import EvenerError, failure
from .event import Event
from .reading import EMPTY_HISTORY, Erased, LoadCursor, Progress, Snapshot
from .servers import Servers
from .shape import DROPPED, Past, ignored_type
from .tags import TagCheck
from .typed import Classes, Types
from .v1 import evener_pb2 as pb
from .values import text, to_json

log = logging.getLogger("evener")

#: How long saving a snapshot may take, in seconds. If it fails, the next read saves one.
SNAPSHOT_TIMEOUT = 2.0

_FIELDS_HINT = "annotate each field with its exact type, and keep the whole state in fields"


class _Books(NamedTuple):
    """The snapshot with which the books were closed."""

    state: Any
    position: int


class Fold:
    """The list of the events, or the aggregate that is derived from them."""

    def __init__(
        self,
        aggregate: type | None,
        stream: str | UUID | None,
        types: Types,
        tags: Iterable[str],
        criteria: calls.Criteria | None,
        erased: Erased,
        context: str,
        timeout: float | None = None,
        *,
        start: int = 0,
        end: int | None = None,
    ):
        self._aggregate = AggregateType([], {}, None, 1) if aggregate is None else AggregateType.of(aggregate)
        self._classes: Classes = dict(self._aggregate.classes)
        self.criteria = calls.items(criteria, types, tags, self._classes)
        self.stream, self.context, self._erased, self._timeout = text(stream), context, erased, timeout
        is_invalid = not self.criteria if stream is None else any(item["tags"] for item in self.criteria)
        if is_invalid:
            raise TypeError("give either `stream`, which may have `types`, or else `types`, `tags` or `criteria`")
        self._types = set(self._aggregate.types)
        if stream is None:
            self.criteria = [{**item, "types": item["types"] or self._aggregate.types} for item in self.criteria]
        elif self.criteria:
            self._types = {name for item in self.criteria for name in item["types"]}
        self.tags = TagCheck(self.criteria, self._classes)
        self._is_list = aggregate is None
        self._initial: type = list if aggregate is None else aggregate
        # A snapshot has all types of its aggregate, and belongs to a stream.
        self._snapshot = self._aggregate.snapshot if stream is not None and not self.criteria else None
        self._shape = self._aggregate.shape.text if self._aggregate.shape else ""
        self._start, self._end = start, end
        #: The whole answer to the first read, if a node has sent it already.
        self.given: Any = None
        self._clear()

    def _clear(self) -> None:
        self._state: Any = self._initial()
        self._wants_snapshot, self._unsaved = True, 0
        self._past: Past | None = None
        self._last: Event | None = None
        self._history: str | None = None
        self.revision: int | None = None
        self.marker = self._start
        #: Whether the next read may be answered without a majority.
        self.allows_stale = False
        #: Set while the state may be stale: the read version with which an append or the next read confirms it.
        self.unconfirmed: str | None = None
        #: Whether the state may differ from the last `copy`.
        self.has_changed = True

    def cursor(self, servers: Servers) -> LoadCursor:
        """Returns the read of the events that are new, or of those that have to be examined."""
        if (past := self._past) and past.needs_read():
            request = pb.ReadRequest(stream=self.stream, to=past.end, erased="stubs", context=self.context)
            if past.closed_at is not None:
                request.snapshot, request.to = self._snapshot or "", past.closed_at + 1
            return LoadCursor(servers, request, self._start, None, self._timeout)
        # The revision of a stream is that of its last event, even if that is erased or of another type.
        is_stream = self.stream is not None
        request = pb.ReadRequest(
            stream=self.stream,
            criteria=None if is_stream else self.criteria,
            snapshot=self._snapshot if self._wants_snapshot else None,
            to=self._end,
            erased="stubs" if is_stream and self._erased == "skip" else self._erased,
            context=self.context,
            for_decision=self.allows_stale,
            basis=self.unconfirmed,
        )
        return LoadCursor(servers, request, self.marker, self._history, self._timeout)

    def update(self, pages: list[Any], cursor: LoadCursor) -> bool:
        """Applies the new events. Returns False if another read must follow, because their snapshot is in doubt."""
        if self._past and self._past.needs_read():
            self._examine(self._past, pages)
            return False
        reading = Progress(cursor.request.history)
        reading._classes, self._wants_snapshot = self._classes, False
        events = [event for page in pages for event in reading._events_of(page)]
        # A snapshot from before the first position is that of a process that has ended.
        snapshot = reading.snapshot
        if snapshot is not None and snapshot.position >= self.marker and not self._restore(snapshot, pages):
            self._past = Past(snapshot.position + 1)
            return False
        self._past = None
        for event in events:
            self.tags.see(event)
            self._apply(event)
            if self.stream is not None and event.revision is not None:
                self._last, self.revision = event, event.revision
        self._unsaved += len(events)
        self.marker, self._history = reading.marker or 0, reading.history
        self.allows_stale, self.unconfirmed = False, cursor.unconfirmed
        self.has_changed |= bool(events)
        return True

    def take_given(self, servers: Servers) -> bool:
        """Applies the answer that a node has sent. Returns False if there is none, or its snapshot is unusable."""
        page, self.given = self.given, None
        return page is not None and self.update([page], self.cursor(servers))

    def start_over(self, error: Exception, cursor: LoadCursor) -> bool:
        """Forgets all events if a stale node may have caused the error of a read. Returns whether it did."""
        may_be_stale = cursor.request.for_decision or self.unconfirmed is not None
        if not may_be_stale or (isinstance(error, EvenerError) and error.is_temporary):
            return False
        self._clear()
        return True

    def copy(self) -> Any:
        """Returns the state for a function that decides. Its changes reach neither a later attempt nor a snapshot."""
        self.has_changed = False
        return list(self._state) if self._is_list else deepcopy(self._state)

    def loaded(self) -> Loaded[Any]:
        """Returns the aggregate."""
        return Loaded(self._state, self.revision, self.marker)

    def snapshot(self) -> calls.Call[int] | None:
        """Returns the call that saves a snapshot, if one is due. A node refuses one at an erased event."""
        stream, last, name = self.stream, self._last, self._snapshot
        if not stream or not name or not last or last.erased or self._unsaved < self._aggregate.snapshot_every:
            return None
        try:
            # Equality ignores attributes that are not fields.
            read = self._decoded(self._state)
            is_same = read == self._state and getattr(read, "__dict__", None) == getattr(self._state, "__dict__", None)
        except (TypeError, ValueError, NameError) as error:
            # The error's text may quote the state.
            self.not_saved(f"it cannot be written as JSON and read back ({type(error).__name__}); {_FIELDS_HINT}")
            return None
        if not is_same:
            self.not_saved(f"it would be read back with other values; {_FIELDS_HINT}")
            return None
        return calls.save_snapshot(stream, name, self._state, last.position or 0, self.context, self._shape)

    def not_saved(self, error: Exception | str) -> None:
        """Logs why a snapshot was not saved. The decision does not depend on it."""
        log.warning("failed to save the snapshot %s of %s: %s", self._snapshot, self.stream, error)

    def _apply(self, event: Event) -> None:
        is_wanted = not self._types or event.type in self._types or event.type == DROPPED
        if event.type == PROCESS_ENDED and self.stream is not None:
            self._state = type(self._state)()
        elif is_wanted and not (event.erased and self._erased == "skip"):
            if self._is_list:
                self._state.append(event)
            else:
                self._state = evolve(self._state, event)

    def _decoded(self, data: object) -> Any:
        return decode(type(self._state), to_json(data).encode())

    def _examine(self, past: Past, pages: list[Any]) -> None:
        if past.pages is None:
            past.examine(pages)
        else:
            past.books = pages
        # The snapshot is read again, because an erasure in the meantime may have taken it.
        self._wants_snapshot = past.closed_at is not None or (past.last_erased is not None and self._erased == "fail")

    def _restore(self, snapshot: Snapshot, pages: list[Any]) -> bool:
        """Takes the state as of a snapshot. Returns False if its events have to be examined."""
        shape, past = _shape_in(pages), self._past
        state, lack = self._state_of(snapshot)
        if lack or shape != self._shape:
            if past is None or past.end != snapshot.position + 1:
                return False
            lack = lack or self._ignored(shape, past.types)
            books = self._closed_books(past)
            # A snapshot without a shape may complete the books, and any snapshot may include a later erased event.
            if books and shape and (books.position == past.last_erased or self._erased != "fail"):
                state, lack = self._derived(past, books), None
            elif not lack and (books or past.needs_confirming(shape)):
                lack = None if self._confirms(past, books, state) else "the remaining events give another state"
            if lack:
                message = f"the snapshot {snapshot.name} of {self.stream} stands for erased events, but {lack}"
                hint = "save the complete state under that name at the last event, and close the books there"
                raise failure("EV0113", "refused", message, f'{hint}; or rename it, and load with erased="skip"')
            # The next snapshot spares later loads the examination.
            self._unsaved = self._aggregate.snapshot_every
        self._state, self.revision = state, snapshot.revision
        return True

    def _state_of(self, snapshot: Snapshot) -> tuple[Any, str | None]:
        """Returns the state of a snapshot, and what it lacks."""
        try:
            state = self._decoded(snapshot.data)
            return state, "it lacks a field" if lacks_fields(snapshot.data, state) else None
        except (TypeError, ValueError) as error:
            # The error's text may quote the state.
            log.warning("the snapshot %s of %s does not fit: %s", snapshot.name, self.stream, type(error).__name__)
            return None, "it cannot be decoded"

    def _ignored(self, shape: str, stored: set[str]) -> str | None:
        ignored = ignored_type(shape, self._aggregate.types, stored)
        return ignored and f"it was derived without the events of the type {ignored}"

    def _closed_books(self, past: Past) -> _Books | None:
        """Returns the state and the position at which the books were closed, if that snapshot lacks nothing."""
        reading, pages = Progress(EMPTY_HISTORY), past.books or []
        for page in pages:
            list(reading._events_of(page))
        if reading.snapshot is None or reading.snapshot.position < self._start:
            return None
        state, lack = self._state_of(reading.snapshot)
        lack = lack or self._ignored(_shape_in(pages), past.closed_types)
        return None if lack else _Books(state, reading.snapshot.position)

    def _confirms(self, past: Past, books: _Books | None, state: Any) -> bool:
        """Returns whether `_derived` gives this state."""
        try:
            return bool(self._derived(past, books) == state)
        except Exception:
            # `evolve` may depend on an erased event.
            return False

    def _derived(self, past: Past, books: _Books | None) -> Any:
        """Applies the events to the closed books or the initial state. Only stubs after closed books can count."""
        stubs_from = books.position + 1 if books and self._erased != "fail" else past.end
        reading = Progress(EMPTY_HISTORY)
        reading._classes, self._state = self._classes, books.state if books else self._initial()
        for event in (event for page in past.pages or [] for event in reading._events_of(page)):
            if not event.erased or (event.position or 0) >= stubs_from:
                self._apply(event)
            self._last = event
        return self._state


def _shape_in(pages: list[Any]) -> str:
    return str(next(page.snapshot.shape for page in pages if page.HasField("snapshot")))
