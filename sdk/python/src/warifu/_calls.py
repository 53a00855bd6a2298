"""A call about one event, and the request that carries one or many such calls."""

import copy
import json
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from warifu._errors import WarifuError
from warifu._wire import Body, Message, malformed, server_error

ITEMS_MAX = 500
BYTES_MAX = (1 << 20) - 1024  # the API's limit, less the commas and brackets

_encode = json.JSONEncoder(separators=(",", ":")).encode  # its output is ASCII, so a length is in bytes


@dataclass(frozen=True)
class _Batch:
    method: str
    field: str  # of each result


_BATCHES = {
    "Claim": _Batch("BatchClaim", "claim"),
    "Complete": _Batch("BatchComplete", "complete"),
    "Extend": _Batch("Extend", "extend"),
    "Save": _Batch("Save", "save"),
    "Reconcile": _Batch("Reconcile", "reconcile"),
}


class Transport(Protocol):
    def call(self, method: str, body: str) -> Message:
        """Sends one request to the ClaimService. Raises WarifuError."""

    def close(self) -> None:
        """Closes the calling thread's idle connections."""


class Call:
    """One try of a call. `exchange` gives it an answer or an error."""

    def __init__(self, method: str, request: Body) -> None:
        self.method, self.request, self.text = method, request, _encode(request)
        self.alone = method not in _BATCHES  # it needs a request of its own
        self.sent = 0.0  # on the monotonic clock; 0 until it is sent
        self.refetching = False  # a batch has decided this claim, but has left a result out
        self.end: Message | WarifuError | None = None

    @property
    def queued(self) -> bool:
        return not self.sent and self.end is None

    def refetch(self) -> None:
        """The event has had effects, so its second claim must not fail open."""
        self.request = self.request | {"onUnavailable": "ON_UNAVAILABLE_FAIL_CLOSED"}
        self.text, self.refetching = _encode(self.request), True

    def answer(self) -> Message:
        if isinstance(self.end, Message):
            return self.end
        raise self.end or WarifuError("UNAVAILABLE", f"{self.method} got no response")


def exchange(transport: Transport, calls: Sequence[Call]) -> None:
    """Sends calls of one method in one request. A call that gets no end from a batch must be sent alone."""
    now, batched = time.monotonic(), len(calls) > 1
    for call in calls:
        call.sent = now
    try:
        answers = _post(transport, calls)
    except WarifuError as error:
        # One malformed item, or a proxy's size limit, must not fail the other events for good.
        answers = [] if batched and error.kind == "INVALID" else [_copy(error) for _ in calls]
    for call, answer in zip(calls, answers, strict=False):
        if batched and _lacks_result(answer):
            call.refetch()
        else:
            call.end = answer
    for call in calls:
        call.alone = call.alone or call.end is None


def _post(transport: Transport, calls: Sequence[Call]) -> list[Message | WarifuError]:
    first = calls[0]
    batch = _BATCHES.get(first.method)
    if not batch or (len(calls) == 1 and batch.method != first.method):
        return [_checked(transport.call(first.method, first.text), first)]
    results = transport.call(batch.method, f'{{"items":[{",".join(call.text for call in calls)}]}}').children("results")
    if len(results) != len(calls):
        raise malformed("number of results")
    return [
        server_error(result.child("error")) if "error" in result.fields else _checked(result.child(batch.field), call)
        for call, result in zip(calls, results, strict=True)
    ]


def _checked(answer: Message, call: Call) -> Message:
    """A proxy that mixes up responses must not grant or complete another event."""
    if call.method not in ("Extend", "Save", "Reconcile") and answer.fields.get("protocolVersion") != 1:  # their items have none
        raise malformed("protocol version")
    if any(answer.fields.get(name) != call.request.get(name) for name in ("consumer", "eventId")):
        raise malformed("event")
    return answer


def _lacks_result(answer: Message | WarifuError) -> bool:
    """The stored results in one response have a size limit."""
    if not isinstance(answer, Message):
        return False
    steps = answer.fields.get("steps")
    results = [answer.fields.get("result"), *(steps if isinstance(steps, list) else ())]
    return any(isinstance(one, dict) and one.get("resultOmitted") == "RESULT_OMITTED_BATCH_BUDGET" for one in results)


def _copy(error: WarifuError) -> WarifuError:
    """Each caller raises its own exception, because raising one changes its traceback."""
    own = copy.copy(error)
    own.__cause__ = error.__cause__
    return own
