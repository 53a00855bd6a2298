"""What `do_batch` and the inbox's batches share: a handler's items, its reports, and the order of events."""

import inspect
from annotationlib import Format, ForwardRef
from collections.abc import Callable, Iterable
from typing import TypeAliasType, get_args, get_origin, overload

from warifu import _result
from warifu._codec import JSON, Codec, handler_codec
from warifu._disposition import disposition
from warifu._errors import Reject, WarifuError
from warifu._event import Event
from warifu._lease import Grant
from warifu._result import Result

type Entry[T] = Result[T] | Exception
"""What the call for a single event would have returned or raised. Pass it to `disposition`."""


class Reports[T]:
    """What a handler reports in one run. Any thread may report."""

    def __init__(self, codec: Codec) -> None:
        self._codec = codec
        self._by_index: dict[int, Entry[T]] = {}
        self._empty: Result[T] | None = None  # most handlers complete with None, so it is encoded once

    def complete(self, index: int, value: object) -> None:
        if value is None:
            result = self._empty = self._empty or _result.fresh("SUCCEEDED", None, self._codec)
        else:
            result = _result.fresh("SUCCEEDED", value, self._codec)
        self._by_index.setdefault(index, result)

    def fail(self, index: int, error: Exception) -> None:
        if not isinstance(error, Exception):
            raise TypeError(f"fail takes an exception, such as Retryable() or Reject(reason), and not {error!r}")
        self._by_index.setdefault(index, rejected_or(error))

    def take(self) -> dict[int, Entry[T]]:
        """Returns a copy, so that a report after the handler's end changes nothing."""
        return self._by_index.copy()


class Item[T = None]:
    """An event that a batch handler must run. Only the first report on it counts, and only while the handler runs."""

    __slots__ = ("_reports", "event", "index")

    def __init__(self, index: int, event: Event, reports: Reports[T]) -> None:
        self.index = index  # in the list of events
        self.event = event
        self._reports = reports

    @overload
    def complete(self: Item[None]) -> None: ...
    @overload
    def complete(self, value: T) -> None: ...
    def complete(self, value: object = None) -> None:
        """Reports that the event has had its effect. Duplicates get the value."""
        self._reports.complete(self.index, value)

    def fail(self, error: Exception) -> None:
        """Reports what a handler of this event alone would have raised, such as `Reject` or `Retryable`."""
        self._reports.fail(self.index, error)


class GrantedItem[T = None](Item[T]):
    """An item of `do_batch`. Its grant tells whether its own lease is lost."""

    __slots__ = ("grant",)

    def __init__(self, index: int, grant: Grant, reports: Reports[T]) -> None:
        super().__init__(index, grant.event, reports)
        self.grant = grant


def checked_events(events: Iterable[Event], handler: object) -> list[Event]:
    """Raises TypeError for arguments with which no event could run."""
    listed = list(events)
    if not all(isinstance(event, Event) for event in listed):
        raise TypeError("each event must be a warifu.Event")
    if not callable(handler):
        raise TypeError(f"the handler must be a function, and not {handler!r}")
    return listed


def item_codec(handler: Callable[..., object]) -> Codec:
    """Returns the codec for `T` if a parameter of the handler has an annotation such as `list[Item[T]]`."""
    return handler_codec(handler, _value_annotation)


def _value_annotation(signature: inspect.Signature, owner: object) -> object:
    for parameter in signature.parameters.values():
        for element in get_args(_resolved(parameter.annotation, owner)):
            if get_origin(item := _resolved(element, owner)) in (Item, GrantedItem):
                return get_args(item)[0]
    return signature.empty


def _resolved(annotation: object, owner: object) -> object:
    if isinstance(annotation, str):
        return _resolved(ForwardRef(annotation, owner=owner).evaluate(format=Format.FORWARDREF), owner)
    return annotation.__value__ if isinstance(annotation, TypeAliasType) else annotation


def rejected_or[T](error: Exception) -> Entry[T]:
    """A `Reject` completes its event, unless its value is unfinished work."""
    try:
        return _result.fresh("REJECTED", error.value, JSON) if isinstance(error, Reject) else error
    except TypeError as unfinished:
        return unfinished


def blocks[T](entry: Entry[T] | None) -> bool:
    """Whether the event must be delivered again, so that the later events of its order key must wait."""
    return isinstance(entry, Exception) and disposition(entry).action == "NACK"


def blocked() -> WarifuError:
    return WarifuError("BLOCKED", "an earlier event with the same order key must be delivered again")


def unreported() -> WarifuError:
    return WarifuError("UNREPORTED", "the handler returned without calling complete or fail on the event's item")
