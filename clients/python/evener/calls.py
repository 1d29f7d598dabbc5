"""The calls that have one answer, apart from how they are sent."""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import UUID, uuid4

from .event import Event
from .timer import Timer
from .typed import AnyEvent, Classes, EventType, Types, type_names, widened
from .v1 import evener_pb2 as pb
from .values import is_model, optional, payload, text, texts

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
MILLISECOND = timedelta(milliseconds=1)

#: `{"types": […], "tags": […]}` matches events of any of the types that have all of the tags.
Criterion = Mapping[str, Types]
#: A criterion with both lists, and with names instead of classes.
Item = dict[str, list[str]]
#: A list matches what any of its items matches.
Criteria = Criterion | Sequence[Criterion]
Revisions = Mapping[str, int | None] | Mapping[UUID, int | None]
#: Events and timers that take effect together.
Changes = AnyEvent | Timer | Iterable[AnyEvent | Timer]


@dataclass(frozen=True)
class Appended:
    """The positions of appended events: of the first one, and after the last one."""

    first: int
    next: int
    already_stored: bool


@dataclass(frozen=True)
class Call[T]:
    """A method of a service, its request, and the function that converts its answer."""

    method: str
    request: Any
    result: Callable[[Any], T]


def append(
    changes: Changes,
    unless: Criteria | None,
    marker: int | None,
    expect: Revisions | None,
    tracking: tuple[str, int] | None,
    context: str,
    request_id: str | UUID | None = None,
) -> Call[Appended]:
    events, timers = listed(changes)
    if request_id is not None and (events or not timers):
        raise TypeError("`request_id` is only for timers without events: the ids of events identify their append")
    if any(timer.from_event for timer in timers):
        raise TypeError("`Timer.after_event` is only for a handler's `emit`: use `Timer.after` or `Timer.at`")
    request = pb.AppendRequest(events=[event._message() for event in events], context=context)
    _add_conditions(request, unless, marker, expect)
    if tracking is not None:
        request.tracking.source, request.tracking.position = tracking
    if not timers:
        return Call("Append", request, _appended)
    # All attempts have the same id, so that none revives a timer that has fired or was cancelled.
    request_id = None if events else text(request_id or uuid4())
    timed = pb.AppendWithTimersRequest(append=request, timers=map(timer_change, timers), request_id=request_id)
    return Call("AppendWithTimers", timed, _appended)


def save_snapshot(
    stream: str | UUID, name: str, data: object, position: int, context: str, shape: str = ""
) -> Call[int]:
    fields = {"stream": text(stream), "name": name, "position": position, "context": context, "shape": shape}
    return Call("SaveSnapshot", pb.SaveSnapshotRequest(**fields, **payload(data)), lambda answer: answer.revision)


def head(context: str) -> Call[int]:
    return Call("Head", pb.HeadRequest(context=context), lambda answer: answer.head)


def tracked(source: str, context: str) -> Call[int | None]:
    request = pb.TrackedRequest(source=source, context=context)
    return Call("Tracked", request, lambda answer: optional(answer, "position"))


def listed(changes: Any) -> tuple[list[Event], list[Timer]]:
    """Returns the events and the timers among one or several."""
    # A Pydantic model can be iterated, too.
    is_single = not hasattr(changes, "__iter__") or EventType.of(type(changes)) or is_model(type(changes))
    given = [changes] if is_single else list(changes)
    return [Event.of(it) for it in given if not isinstance(it, Timer)], [it for it in given if isinstance(it, Timer)]


def timer_change(timer: Timer) -> pb.TimerChange:
    """Returns the message of a timer. Its time is rounded up, so that it is never early."""
    event = timer._event()
    change = pb.TimerChange(key=timer.key, cancel=event is None, event=event and event._message())
    if isinstance(timer.recurrence, str):
        change.recurring.cron, change.recurring.time_zone = timer.recurrence, timer.time_zone or ""
    elif timer.recurrence is not None:
        change.recurring.every_ms = math.ceil(timer.recurrence / MILLISECOND)
        if timer.keep_schedule is not None:
            change.recurring.keep_schedule = timer.keep_schedule
    first = change if timer.recurrence is None else change.recurring
    if isinstance(timer.due, datetime):
        first.at_ms = max(math.ceil((timer.due - EPOCH) / MILLISECOND), 0)
    elif timer.due is not None:
        setattr(first, "after_event_ms" if timer.from_event else "in_ms", math.ceil(timer.due / MILLISECOND))
    _add_conditions(change, timer.unless, timer.marker, timer.expect)
    return change


def items(
    criteria: Criteria | None, types: Types = (), tags: Iterable[str] = (), classes: Classes | None = None
) -> list[Item]:
    """Returns criteria as a list, which is empty if every event matches. Their classes are added to `classes`."""
    known = {} if classes is None else classes

    def item(types: Types = (), tags: Any = ()) -> Item:
        return {"types": type_names(types, known), "tags": texts("tags", tags)}

    short = item(types, tags)
    if criteria is None:
        criteria = short
    elif any(short.values()):
        raise TypeError("give either `criteria`, or `types` and `tags`")
    listed: list[Any] = [criteria] if isinstance(criteria, Mapping | str) else list(criteria)
    for given in listed:
        if not isinstance(given, Mapping) or not given.keys() <= {"types", "tags"}:
            raise TypeError(f'criteria are written as {{"types": [...], "tags": [...]}}, but one item is {given!r}')
    found = [item(**given) for given in listed]
    return [widened(each, known) for each in found] if all(any(each.values()) for each in found) else []


def _add_conditions(message: Any, unless: Criteria | None, marker: int | None, expect: Revisions | None) -> None:
    if unless is not None or marker is not None:
        message.conditions.add(criteria=items(unless), marker=marker)
    if not isinstance(expect, Mapping | None):
        example = '{"seat-9": 0}, or {"seat-9": None} for a stream without events'
        raise TypeError(f"`expect` is {expect!r}, but must map streams to their revisions, as in {example}")
    for stream, revision in (expect or {}).items():
        message.expectations.add(stream=text(stream), revision=revision, no_stream=revision is None or None)


def _appended(answer: Any) -> Appended:
    return Appended(answer.first, answer.next, answer.already_stored)
