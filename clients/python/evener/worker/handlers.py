"""The handlers and hooks of a worker, checked and prepared."""

from collections.abc import Callable
from typing import Any

from ..aggregates import AggregateType
from ..event import Event
from ..typed import Classes, Types, type_names
from ..unrun import refuse_generator
from ..work import Component, Handler, Reset, Sequencing, Unavailable, Wrap

#: The most events of a batch that a node allows.
BATCH_EVENTS_MAX = 256

Hook = Callable[[Reset], Any]


class Part:
    """A component, or the only handler of a processor, whose name is empty."""

    def __init__(self, component: Component):
        self.name, self.handler, self.batch = component.name, component.handler, component.batch
        if not callable(self.handler):
            raise TypeError(f"the handler is {self.handler!r}: it must be a function, or a list of `Component`s")
        refuse_generator("the handler", self.handler)
        refuse_generator("`sequencing`", component.sequencing)
        if self.batch is not None and (type(self.batch) is not int or not 1 <= self.batch <= BATCH_EVENTS_MAX):
            raise ValueError(f"`batch` is {self.batch!r}: it must be a number from 1 to {BATCH_EVENTS_MAX}")
        #: The class of its state, if it is a process manager.
        self.aggregate = component.aggregate
        if self.aggregate is not None:
            AggregateType.of(self.aggregate)
            if self.batch is not None:
                raise TypeError("a handler with an `aggregate` gets one event at a time: remove `batch`")
        self.classes: Classes = {}
        self.types = type_names(component.types, self.classes)
        #: The function that names sequences, and the name by which the nodes know it.
        self.function: Callable[[Event], Any] | None = None
        self.function_name = ""
        self.policy: str | list[str] | None = None
        if callable(component.sequencing):
            self.function, self.function_name = component.sequencing, getattr(component.sequencing, "__name__", "")
            if not self.function_name.isidentifier():
                raise TypeError("the processor stores the name of the `sequencing` function: define it with `def`")
            self.policy = f"function:{self.function_name}"
        else:
            self.policy = component.sequencing

    def takes(self, kind: str) -> bool:
        """Returns whether the handler is called for events of this type."""
        return not self.types or kind in self.types


class Handlers:
    """The handlers and hooks of one processor."""

    def __init__(
        self,
        handler: Handler,
        types: Types,
        batch: int | None,
        sequencing: Sequencing | None,
        aggregate: type | None,
        before_replay: Hook | None,
        after_replay: Hook | None,
        wrap: Wrap | None = None,
    ):
        self.before_replay, self.after_replay, self.wrap = before_replay, after_replay, wrap
        refuse_generator("`before_replay`", before_replay)
        refuse_generator("`after_replay`", after_replay)
        self.has_hooks = before_replay is not None or after_replay is not None
        if not isinstance(handler, list):
            handler = [Component("", handler, types=types, batch=batch, sequencing=sequencing, aggregate=aggregate)]
        elif types or batch is not None or sequencing is not None or aggregate is not None:
            raise TypeError("with components, give `types`, `batch`, `sequencing` and `aggregate` to each `Component`")
        elif not handler or not all(isinstance(component, Component) and component.name for component in handler):
            raise TypeError("expected a list of `Component`s, each with a name")
        self.parts = {component.name: Part(component) for component in handler}
        if len(self.parts) < len(handler):
            raise ValueError("two components have the same name")
        #: Whether waiting events share a transaction, if there is a database, and whether that is left open.
        self.shares_transactions = self.could_share = False
        #: The stored types that the worker declares; none if it takes all.
        self.types: frozenset[str] = frozenset()
        self.has_managers = any(part.aggregate is not None for part in self.parts.values())
        #: Whether events may be sent ahead, and answered together.
        self.takes_runs = [part.batch for part in self.parts.values()] == [None]

    def choose_transactions(self, *, shared: bool, per_event: bool) -> None:
        """Applies the options `share_transactions` and `transaction_per_event`."""
        may_share = not per_event and any(part.batch is None for part in self.parts.values())
        self.shares_transactions, self.could_share = may_share and shared, may_share and not shared

    def part(self, name: str) -> Part:
        """Returns the handler of a component. A worker without components handles the events of all."""
        if (part := self.parts.get(name) or self.parts.get("")) is not None:
            return part
        if not name and len(self.parts) == 1:
            return next(iter(self.parts.values()))
        raise Unavailable(f"the worker has no handler for the component {name!r}, but for {', '.join(self.parts)}")

    def check_declared(self, part: Part, event: Any) -> None:
        """Keeps an undeclared type from a handler without `types`. A processor of all types delivers those."""
        if self.types and not part.types and event.type not in self.types and not event.erased:
            raise Unavailable(
                f"the worker does not declare the type {event.type!r}: add it to `create`, or limit the processor with "
                "`evener processor edit --type`"
            )

    def declared(self) -> dict[str, Any]:
        """Returns the fields of the processor's definition that follow from the handlers."""
        parts = list(self.parts.values())
        fields: dict[str, Any] = {}
        if all(part.types for part in parts):
            fields["types"] = list(dict.fromkeys(kind for part in parts for kind in part.types))
        if "" not in self.parts:
            fields["components"] = {part.name: part.policy or "key-else-stream" for part in parts}
        elif parts[0].policy is not None:
            fields["sequencing"] = parts[0].policy
        return fields
