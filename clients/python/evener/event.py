"""Events, and their messages."""

from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any
from uuid import UUID, uuid4

from .error import failure
from .round_trip import check_event
from .typed import AnyEvent, Classes, EventType, read_as
from .v1 import evener_pb2 as pb
from .values import from_json, payload, text, texts, to_json

_TEXTS = ("subject", "key", "time", "data_content_type", "data_schema")
#: Tells the node the other names of a type, for the conditions of pending timers. It is not stored.
_FORMER_TYPES = "formertypes"


class NewIds:
    """Collects the ids that events get by default within its `with` block."""

    def __init__(self) -> None:
        self.ids: set[str] = set()
        # A task that is started in the block keeps the context after its end.
        self.is_open = True

    def __enter__(self) -> None:
        self._token = _collecting.set(self)

    def __exit__(self, *_: object) -> None:
        self.is_open = False
        _collecting.reset(self._token)


_collecting: ContextVar[NewIds | None] = ContextVar("evener.new_ids", default=None)


def _new_id() -> str:
    new = str(uuid4())
    if (collecting := _collecting.get()) is not None and collecting.is_open:
        collecting.ids.add(new)
    return new


@dataclass
class Event:
    """An event. `data` is any JSON value, or bytes. Times and UUIDs are stored, and read back, as strings.

    If it was read with the class of its type, `data` is an instance of that class.
    """

    type: str
    data: Any = None
    subject: str | UUID | None = None
    id: str | UUID = field(default_factory=_new_id)
    source: str = "python"
    key: str | UUID | None = None
    tags: list[str] = field(default_factory=list)
    time: str | datetime | None = None
    extensions: dict[str, Any] = field(default_factory=dict)
    #: Only of events that were read: the place in the log, the number in the stream, and milliseconds since 1970.
    position: int | None = None
    revision: int | None = None
    recorded_ms: int | None = None
    data_content_type: str | None = None
    data_schema: str | None = None
    #: Whether it is the stub of an erased event, which has no data and no extensions.
    erased: bool = False

    @staticmethod
    def of(data: AnyEvent, **attributes: Any) -> Event:
        """Returns the event of an instance of an `@event_type`. `attributes` replace those that the type declares."""
        if isinstance(data, Event):
            return replace(data, **attributes) if attributes else data
        if (declared := EventType.of(type(data))) is None:
            raise TypeError(f"expected an `Event` or an instance of an `@event_type`, not a {type(data).__name__}")
        return Event(**{**declared.attributes(data), **attributes})

    def _message(self) -> pb.Event:
        data = {} if self.data is None else payload(self.data)
        check_event(self.type, self.data, data.get("json"))
        extensions = self.extensions
        if (declared := EventType.of(type(self.data))) and len(declared.forms) > 1 and declared.name == self.type:
            extensions = {**extensions, _FORMER_TYPES: [name for name in declared.forms if name != self.type]}
        return pb.Event(
            id=text(self.id),
            source=self.source,
            type=self.type,
            erased=self.erased,
            tags=texts("tags", self.tags),
            # With these separators, an event that an earlier version has stored has the same content.
            extensions={name: to_json(value, (", ", ": ")) for name, value in extensions.items()},
            **{name: text(getattr(self, name)) for name in _TEXTS},
            **data,
        )

    def _read_back(self, classes: Classes) -> Event:
        """Returns it as a read will, but without a position, a revision and a time of recording."""
        stored = pb.StoredEvent(event=self._message())
        event = replace(Event._of(stored), position=None, recorded_ms=None)
        event.extensions.pop(_FORMER_TYPES, None)
        if (cls := classes.get(self.type)) is not None:
            try:
                event.type, event.data = EventType.required(cls).name, _decoded(cls, stored.event)
            except ValueError as error:
                raise ValueError(f"the {self.type} event would not be read back as a {cls.__name__}: {error}") from None
        return event

    @classmethod
    def _of(cls, stored: pb.StoredEvent, classes: Classes | None = None) -> Event:
        # Each event of a read and of a batch passes here, so it avoids loops and calls.
        event = stored.event
        has, kind, is_erased = event.HasField, event.type, event.erased
        if classes and kind in classes:
            data = None if is_erased else _instance(classes[kind], stored)
            kind = EventType.required(classes[kind]).name
        else:
            data = from_json(event.json) if has("json") else event.binary if has("binary") else None
        extensions = event.extensions
        return cls(
            kind,
            data,
            event.subject if has("subject") else None,
            event.id,
            event.source,
            event.key if has("key") else None,
            event.tags[:],
            event.time if has("time") else None,
            {name: from_json(value.encode()) for name, value in extensions.items()} if extensions else {},
            stored.position,
            stored.revision if stored.HasField("revision") else None,
            stored.recorded_ms,
            event.data_content_type if has("data_content_type") else None,
            event.data_schema if has("data_schema") else None,
            is_erased,
        )


def _decoded(cls: type, event: pb.Event) -> Any:
    if event.HasField("binary"):
        raise ValueError("its data is not JSON")
    return read_as(cls, event.type, event.json or b"{}")


def _instance(cls: type, stored: pb.StoredEvent) -> Any:
    try:
        return _decoded(cls, stored.event)
    except ValueError as error:
        message = f"the event at position {stored.position} is not a {cls.__name__}: {' '.join(str(error).split())}"
        hint = "make the class accept it, for example with a default for a new field, or with an upcaster"
        raise failure("EV0209", "invalid", message, hint) from error
