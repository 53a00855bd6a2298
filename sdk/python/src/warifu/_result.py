"""A completed event: its outcome, its value and their stored form."""

import inspect
import logging
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator, Mapping
from contextlib import AsyncContextDecorator, ContextDecorator
from dataclasses import dataclass, field
from typing import Literal, cast

from warifu._codec import JSON, Codec, TypedCodec, decode, encode
from warifu._errors import RejectedError, WarifuError

Outcome = Literal["SUCCEEDED", "REJECTED"]

JSON_TYPE = "application/json"
_UNENCODABLE = "warifu-unencodable"  # the same metadata key as in the other SDKs

log = logging.getLogger("warifu")


@dataclass(frozen=True)
class Stored:
    """An event's outcome and result, as every SDK sees them."""

    outcome: Outcome
    body: bytes = b""
    content_type: str = ""
    metadata: Mapping[str, str] = field(default_factory=dict)
    omitted: str = ""  # why the body is missing, such as "TOO_LARGE"


@dataclass(frozen=True)
class Result[T]:
    """A completed event. Acknowledge its message."""

    stored: Stored
    _read: Callable[[], object] = field(repr=False)
    replayed: bool = False  # an earlier delivery ran the handler
    unprotected: bool = False  # the server failed open, and the handler ran without a lease

    @property
    def value(self) -> T:
        """The handler's value. Raises RejectedError, or NO_RESULT if a replay cannot be read."""
        if self.stored.outcome == "SUCCEEDED":
            return cast(T, self._read())
        try:
            reason = self._read()
        except WarifuError:
            reason = None
        raise RejectedError(reason)


def fresh[T](outcome: Outcome, value: object, codec: Codec) -> Result[T]:
    check_finished(value)
    return Result(_encode(outcome, value, codec if outcome == "SUCCEEDED" else JSON), lambda: value)


def replayed[T](stored: Stored, codec: Codec) -> Result[T]:
    return Result(stored, lambda: _decode(stored, codec if stored.outcome == "SUCCEEDED" else JSON), replayed=True)


def unless_rejected[T](result: Result[T]) -> Result[T]:
    if result.stored.outcome == "REJECTED":
        _ = result.value  # raises RejectedError
    return result


def check_finished(value: object) -> None:
    """A coroutine or generator has not run its body. Storing it would complete an event that had no effect."""
    if inspect.iscoroutine(value):
        value.close()
    if isinstance(value, Awaitable | Generator | AsyncGenerator | ContextDecorator | AsyncContextDecorator):
        raise TypeError(f"the handler must finish its work before it returns, but it returned a {type(value).__name__}")


def _encode(outcome: Outcome, value: object, codec: Codec) -> Stored:
    if isinstance(value, bytes) and isinstance(codec, TypedCodec):
        return Stored(outcome, value, "application/octet-stream")
    try:
        body, metadata = encode(value, codec)
        return Stored(outcome, body, JSON_TYPE, metadata)
    except Exception as error:  # the effect has happened, so the event must still be completed
        log.exception("duplicates get NO_RESULT, because the value cannot be stored without a codec: %s", error)  # noqa: TRY401
        return Stored(outcome, b"", JSON_TYPE, {_UNENCODABLE: "true"})


def _decode(stored: Stored, codec: Codec) -> object:
    if cause := stored.omitted or ("it could not be encoded" if _UNENCODABLE in stored.metadata else ""):
        raise WarifuError("NO_RESULT", f"the event is completed, but its result was not stored: {cause}")
    if stored.content_type.partition(";")[0].strip().lower() != JSON_TYPE:
        return stored.body if stored.body or stored.content_type else None
    try:
        return decode(stored.body, stored.metadata, codec)
    except Exception as error:
        raise WarifuError("NO_RESULT", "the event is completed, but its result cannot be decoded") from error
