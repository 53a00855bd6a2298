"""A test double, and the pytest fixture `warifu_fake`. Neither needs a server."""

import itertools
import json
import time
from dataclasses import dataclass, field, replace
from typing import Self

from warifu import _threads
from warifu._client import BaseClient
from warifu._engine import Engine
from warifu._errors import WarifuError
from warifu._event import same_content
from warifu._fake_progress import Progress, invalid_field
from warifu._wire import Body, Message

__all__ = ["FakeWarifu"]


@dataclass
class _Record:
    digests: dict[str, str]
    state: str = "RELEASED"
    fence: int = 0
    attempt: int = 0
    attempt_id: str = ""
    result: object = None
    lapsed_at: float | None = None  # when the lease of the latest grant expired, unless that grant has ended since
    progress: Progress = field(default_factory=Progress)

    @property
    def api_state(self) -> str:
        """The API shows an expired lease as in progress until the next grant."""
        return "IN_PROGRESS" if self.state == "RELEASED" and self.lapsed_at is not None else self.state

    @property
    def reported(self) -> bool:
        return self.progress.reported == self.attempt

    @property
    def standing(self) -> Progress:
        """The stored progress, with the latest grant added if it has crashed."""
        return self.progress if self.lapsed_at is None or self.reported else self.progress.with_crash(self.lapsed_at)

    def release(self) -> None:
        self.state, self.lapsed_at = "RELEASED", None

    def complete(self, result: object) -> None:
        self.state, self.lapsed_at, self.result, self.progress = "COMPLETED", None, result, Progress()


class FakeWarifu:
    """Inside `with FakeWarifu()`, every client of this process claims in memory. Only you make a lease expire."""

    def __init__(self) -> None:
        self.available = True  # if false, every call fails as in an outage
        self._records: dict[tuple[str, str], _Record] = {}
        self._fences = itertools.count(1)
        self._lock = _threads.new_lock()

    def __enter__(self) -> Self:
        self._engine = Engine(self, timeout=1)
        self._previous, BaseClient.substitute = BaseClient.substitute, self._engine
        return self

    def __exit__(self, *_: object) -> None:
        BaseClient.substitute, self.available = self._previous, True
        self._engine.close()

    def state(self, consumer: str, event_id: str) -> str:
        """Returns "ABSENT", "IN_PROGRESS", "RELEASED", "IN_DOUBT" or "COMPLETED"."""
        record = self._records.get((consumer, event_id))
        return record.state if record else "ABSENT"

    def expire_leases(self, *, hold: bool = False) -> None:
        """Lets the next claim take each unfinished event over. With `hold`, those events are in doubt instead."""
        with self._lock:
            for record in self._records.values():
                if record.state == "IN_PROGRESS":
                    record.state = "IN_DOUBT" if hold else "RELEASED"
                    record.lapsed_at = time.monotonic()

    def call(self, method: str, body: str) -> Message:
        """The clients' transport. Tests need not call it."""
        if not self.available:
            raise WarifuError("UNAVAILABLE", "FakeWarifu.available is false")
        request, method = Message(json.loads(body)), method.removeprefix("Batch")
        if "items" in request.fields:
            return Message({"results": [self._item(method, i, item) for i, item in enumerate(request.children("items"))]})
        return Message(self._respond(method, request))

    def close(self) -> None:
        """There is no connection to close."""

    def _item(self, method: str, index: int, item: Message) -> Body:
        if method == "Save" and (name := invalid_field(item)):
            info = {"reason": "REASON_INVALID_FIELD", "field": f"items[{index}].{name}", "notApplied": True}
            return {"error": {"code": "invalid_argument", "message": f"{name} is invalid", "info": info}}
        return {method.lower(): self._respond(method, item)}

    def _respond(self, method: str, request: Message) -> Body:
        with self._lock:
            answer = self._answer(method, request)
        return answer | {"protocolVersion": 1, "consumer": request.fields["consumer"], "eventId": request.fields.get("eventId")}

    def _answer(self, method: str, request: Message) -> Body:
        if method == "GetPolicy":  # only recovery asks
            return {"policy": {"onLeaseLoss": "HOLD"}}
        key = request.get("consumer", ""), request.get("eventId", "")
        if method == "Claim":
            digests = {digest.get("scheme", ""): digest.get("value", "") for digest in request.children("digests")}
            return self._claim(self._records.setdefault(key, _Record(digests)), digests, request)
        record = self._records.get(key)
        if method == "Lookup":
            return {"record": _describe(record) if record else {"state": "ABSENT"}}
        if record is None or (request.get("attemptId", ""), request.get("fence", "")) != (record.attempt_id, str(record.fence)):
            return {"status": "STALE", "state": self.state(*key)}
        if method == "Extend":
            return {"status": "OK" if record.state == "IN_PROGRESS" else "STALE", "leaseRemaining": "30s"}
        if method == "Complete":
            record.complete(request.fields.get("completion"))
        elif record.state == "COMPLETED":
            return {"status": "STALE", "state": record.state}
        elif method == "Save":
            _save(record, request.child("failure"))
        else:
            record.release()
        return {"status": "OK", "state": record.api_state}

    def _claim(self, record: _Record, digests: dict[str, str], request: Message) -> Body:
        if not same_content(record.digests, digests):
            return {"decision": "MISMATCH"}
        if record.state == "COMPLETED":
            return {"decision": "DUPLICATE", "result": record.result}
        if record.state == "IN_PROGRESS":
            return {"decision": "IN_PROGRESS"}
        if record.state == "IN_DOUBT" and request.get("recoverFence", "") != str(record.fence):
            return {"decision": "IN_DOUBT", "doubt": {"fence": str(record.fence), "age": "inf"}}
        if "gate" in request.fields and "record" not in request.fields:
            now = time.monotonic()
            progress = record.standing.past(request.child("gate"), record.attempt, now)
            if progress is None:
                return {"decision": "DEFERRED", "progress": record.standing.message(record.attempt, now)}
            record.progress = progress
        return self._grant(record, request)

    def _grant(self, record: _Record, request: Message) -> Body:
        record.fence, record.attempt_id = next(self._fences), request.get("attemptId", "")
        record.state, record.lapsed_at = "IN_PROGRESS", None
        record.attempt += 1
        if result := request.fields.get("record"):
            record.complete(result)
        grant = {"fence": str(record.fence), "attempt": record.attempt, "leaseRemaining": "30s"}
        answer: Body = {"decision": "GRANTED", "grant": grant}
        if record.progress != Progress():
            answer["progress"] = record.progress.message(record.attempt, time.monotonic())
        return answer


def _save(record: _Record, failure: Message) -> None:
    if record.reported:  # a grant fails only once, so a resent or delayed save undoes nothing
        return
    record.progress = Progress.after(failure, record.attempt, time.monotonic())
    if failure.get("release", False):
        record.release()


def _describe(record: _Record) -> Body:
    body: Body = {"state": record.api_state, "failed": record.api_state == "IN_PROGRESS" and record.reported}
    if record.progress.holds_back:
        body["progress"] = replace(record.standing, note="").message(record.attempt, time.monotonic())
    return body
