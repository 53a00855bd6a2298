"""What to do with a message after its delivery has ended."""

import random
from dataclasses import dataclass
from typing import Literal

from warifu._errors import WarifuError
from warifu._result import Result

_NEEDS_OPERATOR = ("UNAUTHENTICATED", "PERMISSION_DENIED", "UNKNOWN_CONSUMER", "REPLY", "INTERNAL", "IN_TRANSACTION")


@dataclass(frozen=True)
class Disposition:
    """PARK sets a message aside until an operator resolves its event. If your broker cannot, treat it as NACK."""

    action: Literal["ACK", "NACK", "PARK", "DEAD_LETTER"]
    delay: float = 0  # for NACK and PARK, the seconds until the redelivery


def disposition[T](end: Result[T] | BaseException) -> Disposition:
    """Returns what to do with a message, given what `do` returned or raised, or a batch's entry. All SDKs agree on it."""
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
