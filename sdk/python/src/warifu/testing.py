"""A test double, and the pytest fixture `warifu_fake`. Neither needs a server."""

import itertools
import json
from dataclasses import dataclass
from typing import Self

from warifu import _threads
from warifu._client import BaseClient
from warifu._engine import Engine
from warifu._errors import WarifuError
from warifu._event import same_content
from warifu._wire import Body, Message

__all__ = ["FakeWarifu"]


@dataclass
class _Record:
    digests: dict[str, str]
    state: str = "RELEASED"
    fence: int = 0
    attempt: int = 0
    result: object = None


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

    def call(self, method: str, body: str) -> Message:
        """The clients' transport. Tests need not call it."""
        if not self.available:
            raise WarifuError("UNAVAILABLE", "FakeWarifu.available is false")
        request, method = Message(json.loads(body)), method.removeprefix("Batch")
        if "items" in request.fields:
            return Message({"results": [{method.lower(): self._respond(method, item)} for item in request.children("items")]})
        return Message(self._respond(method, request))

    def close(self) -> None:
        """There is no connection to close."""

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
        if record is None or request.get("fence", "") != str(record.fence):
            return {"status": "STALE", "state": self.state(*key)}
        if method == "Extend":
            return {"status": "OK" if record.state == "IN_PROGRESS" else "STALE", "leaseRemaining": "30s"}
        record.state = "COMPLETED" if method == "Complete" else "RELEASED"
        record.result = request.fields.get("completion")
        return {"status": "OK", "state": record.state}

    def _claim(self, record: _Record, digests: dict[str, str], request: Message) -> Body:
        if not same_content(record.digests, digests):
            return {"decision": "MISMATCH"}
        if record.state == "COMPLETED":
            return {"decision": "DUPLICATE", "result": record.result}
        if record.state == "IN_PROGRESS":
            return {"decision": "IN_PROGRESS"}
        if record.state == "IN_DOUBT" and request.get("recoverFence", "") != str(record.fence):
            return {"decision": "IN_DOUBT", "doubt": {"fence": str(record.fence), "age": "inf"}}
        record.fence, record.result = next(self._fences), request.fields.get("record")
        record.attempt += 1
        record.state = "COMPLETED" if record.result else "IN_PROGRESS"
        grant = {"fence": str(record.fence), "attempt": record.attempt, "leaseRemaining": "30s"}
        return {"decision": "GRANTED", "grant": grant}
