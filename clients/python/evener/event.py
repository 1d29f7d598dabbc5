"""Events, and their messages."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any
from uuid import UUID, uuid4

from .v1 import evener_pb2 as pb
from .values import data_of, optional, payload, text, texts, to_json

_TEXTS = ("subject", "key", "time", "data_content_type", "data_schema")


@dataclass
class Event:
    """An event. `data` is any JSON value, or bytes. Times and UUIDs are stored, and read back, as strings."""

    type: str
    data: Any = None
    subject: str | UUID | None = None
    id: str | UUID = field(default_factory=lambda: str(uuid4()))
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

    def _message(self) -> pb.Event:
        # An older server ignores `erased`. Invalid JSON makes it refuse the stub instead of storing an empty event.
        no_data = {"json": b""} if self.erased else {}
        return pb.Event(
            id=text(self.id),
            source=self.source,
            type=self.type,
            erased=self.erased,
            tags=texts("tags", self.tags),
            # With these separators, an event that an earlier version has stored has the same content.
            extensions={name: to_json(value, (", ", ": ")) for name, value in self.extensions.items()},
            **{name: text(getattr(self, name)) for name in _TEXTS},
            **(no_data if self.data is None else payload(self.data)),
        )

    @classmethod
    def _of(cls, stored: pb.StoredEvent) -> Event:
        event = stored.event
        return cls(
            type=event.type,
            data=data_of(event),
            id=event.id,
            erased=event.erased,
            source=event.source,
            tags=list(event.tags),
            extensions={name: json.loads(value) for name, value in event.extensions.items()},
            position=stored.position,
            revision=optional(stored, "revision"),
            recorded_ms=stored.recorded_ms,
            **{name: optional(event, name) for name in _TEXTS},
        )
