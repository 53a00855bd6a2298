"""An event's identity and content."""

import inspect
import re
from annotationlib import Format
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from uuid import UUID

from warifu._errors import WarifuError

NAME = re.compile(r"[A-Za-z0-9._/-]{1,128}")
_TEXT = re.compile("[^\0\ud800-\udfff]+")


@dataclass(frozen=True)
class Digest:
    """A fingerprint of an event's content. `warifu.digest` computes it."""

    scheme: str
    value: bytes


@dataclass(frozen=True)
class Event:
    """One business event, as one consumer sees it. An invalid field raises an INVALID error."""

    consumer: str
    id: str  # the same on every delivery
    digests: Sequence[Digest] = ()  # if the ID was used with other content, a delivery fails with MISMATCH
    time: datetime | None = None  # of its creation; if its record may have expired, a delivery fails with TOO_OLD
    order_key: str | None = field(default=None, compare=False)  # in a batch, events with the same key keep their order

    def __post_init__(self) -> None:
        if not NAME.fullmatch(self.consumer):
            raise WarifuError("INVALID", "the consumer must be 1-128 characters of [A-Za-z0-9._/-]")
        if not isinstance(self.id, str) or not _TEXT.fullmatch(self.id) or len(self.id.encode()) > 512:
            raise WarifuError("INVALID", "the event ID must be a string with 1-512 bytes of UTF-8 and no NUL")
        if self.time is not None and self.time.utcoffset() is None:
            raise WarifuError("INVALID", "the event's time must have a time zone")
        if self.digests != () and not _has_distinct_schemes(self.digests):
            raise WarifuError("INVALID", "the digests must be a list of Digest with different schemes")
        if self.order_key is not None and not isinstance(self.order_key, str):
            raise WarifuError("INVALID", "the order key must be a string or None")


def _has_distinct_schemes(digests: Sequence[Digest]) -> bool:
    return isinstance(digests, Sequence) and len({digest.scheme for digest in digests}) == len(digests)


EventId = str | Callable[..., str | int | UUID]  # the name of a parameter, or a function of the arguments
Digests = Callable[..., Sequence[Digest]]


def event_reader(call: Callable[..., object], consumer: str, event_id: EventId, digests: Digests | None) -> Callable[..., Event]:
    signature = inspect.signature(call, annotation_format=Format.FORWARDREF)  # an annotation may name an undefined type
    if isinstance(event_id, str) and event_id not in signature.parameters:
        raise TypeError(f"event_id must be a function, or name a parameter of {signature}; it is {event_id!r}")

    def read(*args: object, **kwargs: object) -> Event:
        bound = signature.bind(*args, **kwargs)
        bound.apply_defaults()
        value: object = bound.arguments[event_id] if isinstance(event_id, str) else event_id(*args, **kwargs)
        return Event(consumer, _id_text(value, f"event_id={event_id!r}"), digests(*args, **kwargs) if digests else ())

    return read


def _id_text(value: object, source: str) -> str:
    """The text of another type may be shared by many events, like "None", or differ between deliveries."""
    if not isinstance(value, str | int | UUID) or isinstance(value, bool):
        raise WarifuError("INVALID", f"{source} must give a str, an int or a UUID, not {type(value).__name__}")
    return str(value)


def same_content(stored: Mapping[str, str], given: Mapping[str, str]) -> bool:
    """Digests by scheme match if they share a scheme and agree on every shared one, or if there are none."""
    agree = [stored[scheme] == given[scheme] for scheme in stored.keys() & given.keys()]
    return all(agree) if agree else not stored and not given


def composite_key(*parts: str | int | UUID) -> str:
    """Joins the parts of an event ID as the other SDKs do. Different parts never give the same ID."""
    return "".join(f"{len(part.encode())}:{part}" for part in (_id_text(part, "each part of a key") for part in parts))
