"""How a delivery ends: its value, the value's stored form, and the action on its message."""

import inspect
import json
import logging
import random
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator, Mapping
from contextlib import AsyncContextDecorator, ContextDecorator
from dataclasses import dataclass, field
from typing import Literal, cast

from warifu._errors import RejectedError, WarifuError

Outcome = Literal["SUCCEEDED", "REJECTED"]

JSON_TYPE = "application/json"
_UNENCODABLE = "warifu-unencodable"  # the same metadata key as in the other SDKs
_NEEDS_OPERATOR = ("UNAUTHENTICATED", "PERMISSION_DENIED", "UNKNOWN_CONSUMER", "REPLY", "INTERNAL")

log = logging.getLogger("warifu")


@dataclass(frozen=True)
class Codec:
    """Converts a handler's value to JSON and back, for types that the `json` module lacks."""

    encode: Callable[..., bytes | str]
    decode: Callable[[bytes], object]


JSON = Codec(json.JSONEncoder(allow_nan=False, separators=(",", ":")).encode, json.loads)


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


def fresh[T](outcome: Outcome, value: object, codec: Codec, *, unprotected: bool = False) -> Result[T]:
    check_finished(value)
    return Result(_encode(outcome, value, codec if outcome == "SUCCEEDED" else JSON), lambda: value, False, unprotected)


def replayed[T](stored: Stored, codec: Codec) -> Result[T]:
    return Result(stored, lambda: _decode(stored, codec if stored.outcome == "SUCCEEDED" else JSON), replayed=True)


def check_finished(value: object) -> None:
    """A coroutine or generator has not run its body. Storing it would complete an event that had no effect."""
    if inspect.iscoroutine(value):
        value.close()
    if isinstance(value, Awaitable | Generator | AsyncGenerator | ContextDecorator | AsyncContextDecorator):
        raise TypeError(f"the handler must finish its work before it returns, but it returned a {type(value).__name__}")


def _encode(outcome: Outcome, value: object, codec: Codec) -> Stored:
    if isinstance(value, bytes) and codec is JSON:
        return Stored(outcome, value, "application/octet-stream")
    try:
        body = codec.encode(value)
        return Stored(outcome, body.encode() if isinstance(body, str) else body, JSON_TYPE)
    except Exception:  # the effect has happened, so the event must still be completed
        log.exception("a handler's value is not JSON, so duplicates get NO_RESULT; return JSON or pass a codec")
        return Stored(outcome, b"", JSON_TYPE, {_UNENCODABLE: "true"})


def _decode(stored: Stored, codec: Codec) -> object:
    if cause := stored.omitted or ("not JSON" if _UNENCODABLE in stored.metadata else ""):
        raise WarifuError("NO_RESULT", f"the event is completed, but its result was not stored: {cause}")
    if stored.content_type.partition(";")[0].strip().lower() != JSON_TYPE:
        return stored.body if stored.body or stored.content_type else None
    try:
        return codec.decode(stored.body)
    except Exception as error:
        raise WarifuError("NO_RESULT", "the event is completed, but its result cannot be decoded") from error


@dataclass(frozen=True)
class Disposition:
    """PARK sets a message aside until an operator resolves its event. If your broker cannot, treat it as NACK."""

    action: Literal["ACK", "NACK", "PARK", "DEAD_LETTER"]
    delay: float = 0  # for NACK and PARK, the seconds until the redelivery


def disposition[T](end: Result[T] | BaseException) -> Disposition:
    """Returns what to do with a message, given what `do` returned or raised. The rules are those of the other SDKs."""
    if isinstance(end, Result) or (isinstance(end, WarifuError) and end.accepted):
        return Disposition("ACK")
    if not isinstance(end, WarifuError):
        return Disposition("NACK", _delay(0, 1))
    if end.kind in ("MISMATCH", "TOO_OLD", "INVALID"):
        return Disposition("DEAD_LETTER")
    if end.kind == "IN_DOUBT":
        return Disposition("PARK", _delay(end.retry_after, 300))
    return Disposition("NACK", _delay(end.retry_after, 60 if end.kind in _NEEDS_OPERATOR else 1))


def _delay(retry_after: float, floor: float) -> float:
    return min(max(retry_after, floor), 600) * (1 + random.random() / 2)
