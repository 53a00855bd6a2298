"""A test double, and the pytest fixture `warifu_fake`. Neither needs a server."""

import itertools
import json
import time
from dataclasses import dataclass, field, replace
from typing import Self

from warifu import _fake_steps, _step_values, _threads
from warifu._client import BaseClient
from warifu._engine import Engine
from warifu._errors import WarifuError
from warifu._event import same_content
from warifu._fake_progress import Progress, invalid_field
from warifu._step_report import StepReport, Steps, has_effects, open_steps, read_step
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
    steps: Steps = field(default_factory=dict)
    hold: bool = False  # the event is in doubt for another reason than an open step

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

    def lapse(self, *, hold: bool) -> None:
        self.hold, self.lapsed_at = hold, time.monotonic()
        self.state = "IN_DOUBT" if hold or open_steps(self.steps) else "RELEASED"

    def release(self) -> None:
        if not open_steps(self.steps):
            self.state, self.lapsed_at = "RELEASED", None
        elif self.state == "IN_PROGRESS":
            self.lapse(hold=False)

    def complete(self, result: object) -> None:
        self.state, self.lapsed_at, self.result, self.progress = "COMPLETED", None, result, Progress()
        self.steps = {name: replace(step, result=b"", omitted="") for name, step in self.steps.items()}


class FakeWarifu:
    """Inside `with FakeWarifu()`, every client of this process claims in memory. Only you make a lease expire."""

    def __init__(self) -> None:
        self.available = True  # if false, every call fails as in an outage
        self.step_bytes_max = 256 << 10  # the limit that an event's step results share
        self._crashes: list[str] = []  # the names of the steps after which a handler is to crash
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

    def steps(self, consumer: str, event_id: str) -> dict[str, str]:
        """Returns "STARTED", "FINISHED" or "NO_EFFECT" for each of the event's steps, by name."""
        record = self._records.get((consumer, event_id))
        return {name: step.status for name, step in record.steps.items()} if record else {}

    def crash_after_step(self, name: str) -> None:
        """Makes the next handler that finishes the step lose its grant, as if its worker had died after the save.

        The step raises LEASE_LOST, and no later one runs. Call `expire_leases`, and deliver the event again.
        """
        with self._lock:
            self._crashes.append(name)

    def expire_leases(self, *, hold: bool = False) -> None:
        """Lets the next claim take each unfinished event over. With `hold` or an open step, it is in doubt instead."""
        with self._lock:
            for record in self._records.values():
                if record.state == "IN_PROGRESS":
                    record.lapse(hold=hold)

    def expire_records(self) -> None:
        """Ends the retention of each completed or released event. An unfinished one with steps goes into doubt instead."""
        with self._lock:
            for key, record in list(self._records.items()):
                if record.state == "RELEASED" and has_effects(record.steps):
                    record.lapse(hold=True)
                elif record.state in ("RELEASED", "COMPLETED"):
                    del self._records[key]

    def retry(self, consumer: str, event_id: str) -> None:
        """Releases an unfinished event as an operator does. Its open steps run again, and its finished ones do not."""
        self._resolve(consumer, event_id, None)

    def resolve_step(self, consumer: str, event_id: str, name: str, value: object = None) -> None:
        """Stores or corrects a step's result as an operator does. The event is released once no step is open."""
        self._resolve(consumer, event_id, _step_values.looked_up(name, value))

    def _resolve(self, consumer: str, event_id: str, step: StepReport | None) -> None:
        with self._lock:
            if self.state(consumer, event_id) not in ("RELEASED", "IN_DOUBT"):
                raise ValueError(f"the event is {self.state(consumer, event_id)}, but must be released or in doubt")
            record = self._records[consumer, event_id]
            reports = [step] if step else [StepReport(name, "NO_EFFECT") for name in open_steps(record.steps)]
            steps = _fake_steps.apply(record.steps, reports, "OPERATOR", self.step_bytes_max)
            if isinstance(steps, str):
                raise ValueError("the event has too many steps")  # noqa: TRY004
            record.steps, record.progress = steps, Progress(reported=record.attempt)
            record.release()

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
        answer = self._respond(method, item)
        if name := answer.get("invalid"):
            info = {"reason": "REASON_INVALID_FIELD", "field": f"items[{index}].{name}", "notApplied": True}
            return {"error": {"code": "invalid_argument", "message": f"{name} is invalid", "info": info}}
        return {method.lower(): answer}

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
        if method == "Save" and (name := invalid_field(request) or _fake_steps.invalid_step(_reports(request, "steps"))):
            return {"invalid": name}
        if method == "Reconcile":  # nothing here fails open, so it can only abandon an attempt
            if record and record.attempt_id == request.get("attemptId", "") and record.state != "COMPLETED":
                record.release()
            return {"state": self.state(*key)}
        if record is None or (request.get("attemptId", ""), request.get("fence", "")) != (record.attempt_id, str(record.fence)):
            return {"status": "STALE", "state": self.state(*key)}
        return self._write(method, record, request)

    def _write(self, method: str, record: _Record, request: Message) -> Body:
        if method == "Extend":
            return {"status": "OK" if record.state == "IN_PROGRESS" else "STALE", "leaseRemaining": "30s"}
        if method == "Complete":
            record.complete(request.fields.get("completion"))
        elif record.state == "COMPLETED":
            return {"status": "STALE", "state": record.state}
        elif reports := _reports(request, "steps"):
            return self._save_steps(record, reports)
        elif method == "Save":
            _save(record, request.child("failure"))
        else:
            record.release()
        return {"status": "OK", "state": record.api_state}

    def _save_steps(self, record: _Record, reports: list[StepReport]) -> Body:
        late_start = record.state != "IN_PROGRESS" and any(report.status == "STARTED" for report in reports)
        steps = "STALE" if late_start else _fake_steps.apply(record.steps, reports, "WORKER", self.step_bytes_max)
        if isinstance(steps, str):
            return {"invalid": "steps"} if steps == "TOO_MANY" else {"status": "STALE", "state": record.api_state}
        record.steps = steps
        if record.state == "IN_DOUBT" and not record.hold and not open_steps(steps):  # the step was the only doubt
            record.state = "RELEASED"
        for report in reports:
            if report.status == "FINISHED" and report.name in self._crashes:
                self._crashes.remove(report.name)
                record.attempt_id = ""
                return {"status": "STALE", "state": record.api_state}
        return {"status": "OK", "state": record.api_state}

    def _recovered(self, record: _Record, request: Message) -> Steps | None:
        """Returns the steps with which a claim takes over an event in doubt, or None if it stays in doubt."""
        if request.get("recoverFence", "") != str(record.fence) or ("record" in request.fields and has_effects(record.steps)):
            return None
        steps = _fake_steps.apply(record.steps, _reports(request, "recoveredSteps"), "LOOKUP", self.step_bytes_max)
        return None if isinstance(steps, str) or open_steps(steps) else steps

    def _claim(self, record: _Record, digests: dict[str, str], request: Message) -> Body:
        if not same_content(record.digests, digests):
            return {"decision": "MISMATCH"}
        if record.state == "COMPLETED":
            return {"decision": "DUPLICATE", "result": record.result}
        if record.state == "IN_PROGRESS":
            return {"decision": "IN_PROGRESS"}
        steps = self._recovered(record, request) if record.state == "IN_DOUBT" else record.steps
        if steps is None:
            bare = [replace(step, result=b"", omitted="").message() for step in record.steps.values()]
            return {"decision": "IN_DOUBT", "doubt": {"fence": str(record.fence), "age": "inf"}, "steps": bare}
        if "gate" in request.fields and "record" not in request.fields:
            now = time.monotonic()
            progress = record.standing.past(request.child("gate"), record.attempt, now)
            if progress is None:
                return {"decision": "DEFERRED", "progress": record.standing.message(record.attempt, now)}
            record.progress = progress
        record.steps = steps
        return self._grant(record, request)

    def _grant(self, record: _Record, request: Message) -> Body:
        record.fence, record.attempt_id = next(self._fences), request.get("attemptId", "")
        record.state, record.lapsed_at = "IN_PROGRESS", None
        record.attempt += 1
        if result := request.fields.get("record"):
            record.complete(result)
        grant = {"fence": str(record.fence), "attempt": record.attempt, "leaseRemaining": "30s"}
        answer: Body = {"decision": "GRANTED", "grant": grant, "steps": [step.message() for step in record.steps.values()]}
        if record.progress != Progress():
            answer["progress"] = record.progress.message(record.attempt, time.monotonic())
        return answer


def _reports(request: Message, name: str) -> list[StepReport]:
    return [read_step(step) for step in request.children(name)]


def _save(record: _Record, failure: Message) -> None:
    if record.reported:  # a grant fails only once, so a resent or delayed save undoes nothing
        return
    record.progress = Progress.after(failure, record.attempt, time.monotonic())
    if failure.get("release", False):
        record.release()


def _describe(record: _Record) -> Body:
    body: Body = {"state": record.api_state, "failed": record.api_state == "IN_PROGRESS" and record.reported}
    body["steps"] = [step.message() for step in record.steps.values()]
    if record.progress.holds_back:
        body["progress"] = replace(record.standing, note="").message(record.attempt, time.monotonic())
    return body
