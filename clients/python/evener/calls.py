"""The calls that have one answer, apart from how they are sent."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar
from uuid import UUID

from .event import Event
from .v1 import evener_pb2 as pb
from .values import optional, payload, text, texts

T = TypeVar("T")

#: `{"types": […], "tags": […]}` matches events of any of the types that have all of the tags.
Criterion = Mapping[str, Iterable[str]]
#: A list matches what any of its items matches.
Criteria = Criterion | Sequence[Criterion]
Revisions = Mapping[str, int | None] | Mapping[UUID, int | None]


@dataclass(frozen=True)
class Appended:
    """The positions of appended events: of the first one, and after the last one."""

    first: int
    next: int
    already_stored: bool


@dataclass(frozen=True)
class Call(Generic[T]):
    """A method of the service `Events`, its request, and the function that converts its answer."""

    method: str
    request: Any
    result: Callable[[Any], T]


def append(
    events: Event | Iterable[Event],
    unless: Criteria | None,
    marker: int | None,
    expect: Revisions | None,
    tracking: tuple[str, int] | None,
    context: str,
) -> Call[Appended]:
    request = pb.AppendRequest(events=[event._message() for event in listed(events)], context=context)
    if unless is not None or marker is not None:
        request.conditions.add(criteria=items(unless), marker=marker)
    for stream, revision in (expect or {}).items():
        request.expectations.add(stream=text(stream), revision=revision, no_stream=revision is None or None)
    if tracking is not None:
        request.tracking.source, request.tracking.position = tracking
    return Call("Append", request, lambda answer: Appended(answer.first, answer.next, answer.already_stored))


def save_snapshot(stream: str | UUID, name: str, data: object, position: int, context: str) -> Call[int]:
    fields = {"stream": text(stream), "name": name, "position": position, "context": context}
    return Call("SaveSnapshot", pb.SaveSnapshotRequest(**fields, **payload(data)), lambda answer: answer.revision)


def head(context: str) -> Call[int]:
    return Call("Head", pb.HeadRequest(context=context), lambda answer: answer.head)


def tracked(source: str, context: str) -> Call[int | None]:
    request = pb.TrackedRequest(source=source, context=context)
    return Call("Tracked", request, lambda answer: optional(answer, "position"))


def listed(events: Event | Iterable[Event]) -> list[Event]:
    """Returns one event or several as a list."""
    found = [events] if isinstance(events, Event) else list(events)
    if not all(isinstance(event, Event) for event in found):
        raise TypeError("expected an `Event`, or a list of them")
    return found


def items(criteria: Criteria | None, types: Iterable[str] = (), tags: Iterable[str] = ()) -> list[Criterion]:
    """Returns criteria as a list, which is empty if every event matches."""
    short = _criterion(types, tags)
    if criteria is None:
        criteria = short
    elif any(short.values()):
        raise TypeError("give either `criteria`, or `types` and `tags`")
    found = [_criterion(**item) for item in ([criteria] if isinstance(criteria, Mapping) else criteria)]
    return found if all(any(item.values()) for item in found) else []


def _criterion(types: Iterable[str] = (), tags: Iterable[str] = ()) -> Criterion:
    return {"types": texts("types", types), "tags": texts("tags", tags)}
