"""Resends what the server must learn about an attempt, until the server answers."""

import random
import threading
import time
from dataclasses import dataclass, field
from functools import partial
from typing import Literal

from warifu import _wire
from warifu._errors import WarifuError
from warifu._event import Event
from warifu._result import Stored, log
from warifu._scheduler import Job, Scheduler

ReportKind = Literal["completion", "release", "abandoned attempt", "unprotected run"]

_REPORTS_MAX = 20_000
_BODY_BYTES_MAX = 64 << 20
_RESEND_FOR = 24 * 3600
_ABANDON_FOR = 3600
_METHODS = {"completion": "Complete", "release": "Release"}


@dataclass(eq=False)
class Report:
    kind: ReportKind
    event: Event
    request: _wire.Body
    stored: Stored | None = None  # the outcome of a handler that finished
    created: float = field(default_factory=time.monotonic)
    due: float = 0  # for a completion, when its lease ends, so that another attempt could repeat the effect
    answered: threading.Event = field(default_factory=threading.Event)
    error: WarifuError | None = None  # the last failure; once the report is answered, why the server refused it


def resend_delay(report: Report, error: WarifuError | None, state: str, age: float) -> float | None:
    """Returns the seconds until the next send of a report, or None if it needs none."""
    if error is None:
        # A delayed claim can arrive after the report that abandons it.
        repeat = report.kind == "abandoned attempt" and state != "COMPLETED" and age < _ABANDON_FOR
        return min(max(age, 1), 25) if repeat else None
    if _is_final(error) or age > _RESEND_FOR:
        return None
    # It is short, because another worker can take the event over as soon as the server is back.
    return min(max(error.retry_after, 1), 8)


def _is_final(error: WarifuError) -> bool:
    if error.kind == "INVALID":
        return not error.field.endswith("ran_at")  # a time ahead of the server's clock becomes valid
    return error.kind in ("STALE", "RESULT_CONFLICT", "ATTEMPT_ENDED")  # an operator can correct a refused key


class Backlog:
    """Completions and releases share the lease renewals' threads. The slow and numerous reports have their own."""

    def __init__(self, transport: _wire.Transport, urgent: Scheduler, slow: Scheduler) -> None:
        self._transport, self._urgent, self._slow = transport, urgent, slow
        self._lock = threading.Lock()
        self._jobs: dict[Report, Job] = {}
        self._by_event: dict[tuple[str, str], list[Report]] = {}
        self._bytes = 0

    @property
    def full(self) -> bool:
        return len(self._jobs) >= _REPORTS_MAX or self._bytes >= _BODY_BYTES_MAX

    def add(self, report: Report, delay: float = 1) -> None:
        """Keeps a report until it is answered. The caller may send it before the delay has passed."""
        with self._lock:
            if report.kind == "abandoned attempt" and len(self._jobs) >= _REPORTS_MAX // 2:
                log.warning("too many abandoned attempts; a lease of %s is left to expire", report.event.consumer)
                return
            job = self._jobs[report] = partial(self._resend, report)
            self._by_event.setdefault((report.event.consumer, report.event.id), []).append(report)
            self._bytes += len(report.stored.body) if report.stored else 0
            self._scheduler(report).add(job, delay)

    def of(self, event: Event) -> list[Report]:
        with self._lock:
            return list(self._by_event.get((event.consumer, event.id), ()))

    def send(self, report: Report) -> bool:
        """Sends a report once, and returns whether the server answered."""
        if report.kind == "unprotected run":  # the server records none while another attempt holds its event
            all(self.send(other) for other in self.of(report.event) if other.kind == "abandoned attempt")
        error, state = None, ""
        try:
            state = self._call(report)
        except WarifuError as failure:
            error = failure
        delay = resend_delay(report, error, state, time.monotonic() - report.created)
        answered = error is None or delay is None
        with self._lock:
            if report not in self._jobs:  # a concurrent send has ended it
                return report.answered.is_set()
            report.error = error
            if answered:
                report.answered.set()
            if delay is None:
                self._remove(report)
            else:
                self._scheduler(report).add(self._jobs[report], delay * random.uniform(0.5, 1))
        return answered

    def drain(self, deadline: float) -> None:
        """Sends each report for the last time, outcomes first. It needs no thread, so it works at exit."""
        with self._lock:
            reports = sorted(self._jobs, key=lambda report: report.stored is None)
        for report in reports:
            while time.monotonic() < max(deadline, report.due) and not self.send(report):
                time.sleep(0.2)
        with self._lock:
            for report in filter(self._jobs.__contains__, reports):
                self._remove(report)

    def _call(self, report: Report) -> str:
        method = _METHODS.get(report.kind, "Reconcile")
        try:
            answer = _wire.call(self._transport, method, report.request)
        except WarifuError as error:
            # The consumer's limit or a proxy's has refused the result. The outcome alone still prevents a repeat.
            if error.kind != "INVALID" or not _is_final(error) or report.stored is None:
                raise
            report.request = report.request | {"completion": _wire.completion(report.stored, omit=True)}
            answer = _wire.call(self._transport, method, report.request)
        state = answer.enum("state", "STATE_")
        if method == "Reconcile":
            if finding := answer.get("findingId", ""):
                log.warning("an unprotected run of %s needs review; see finding %s", report.event.consumer, finding)
            return state
        match answer.enum("status", "STATUS_"):
            case "OK":
                return state
            case "STALE" | "RESULT_CONFLICT" as kind:
                raise WarifuError(kind, f"the {report.kind} was not stored, and the event is {state}")
            case _:
                raise _wire.malformed("status")

    def _resend(self, report: Report) -> None:
        if report in self._jobs and not self.send(report) and self._scheduler(report) is self._slow:
            time.sleep(0.05)  # limits the request rate during an outage

    def _scheduler(self, report: Report) -> Scheduler:
        return self._urgent if report.kind in _METHODS else self._slow

    def _remove(self, report: Report) -> None:
        self._scheduler(report).remove(self._jobs.pop(report))
        self._bytes -= len(report.stored.body) if report.stored else 0
        key = report.event.consumer, report.event.id
        self._by_event[key].remove(report)
        if not self._by_event[key]:
            del self._by_event[key]
        if not report.answered.is_set() or (report.stored and report.error):
            log.error("the %s of event %s of %s was not recorded: %s", report.kind, key[1], key[0], report.error)
