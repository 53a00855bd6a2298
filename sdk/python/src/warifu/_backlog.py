"""Resends what the server must learn about an attempt, until the server answers."""

import random
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Literal

from warifu import _flow, _threads, _wire
from warifu._errors import WarifuError
from warifu._event import Event
from warifu._flow import Background, Flow, Pause, Task
from warifu._result import Stored, log
from warifu._scheduler import Job
from warifu._step_report import StepReport

ReportKind = Literal["completion", "release", "step", "abandoned attempt", "unprotected run"]

_REPORTS_MAX = 20_000
_BODY_BYTES_MAX = 64 << 20
_RESEND_FOR = 24 * 3600
_ABANDON_FOR = 3600
_TAKEOVER_DELAY = 1  # after so many seconds, the background sends a report whose caller is stuck or interrupted
_METHODS = {"completion": "Complete", "release": "Release", "step": "Save"}


@dataclass(eq=False)
class Report:
    kind: ReportKind
    event: Event
    request: _wire.Body
    owner: object  # keeps the engine of a dropped client alive, so that the exit handler finds this report
    stored: Stored | None = None  # the outcome of a handler that finished
    step: StepReport | None = None
    after: Sequence[Report] = ()  # for a report that frees a grant, those of its steps
    on_answer: Callable[[WarifuError | None], None] | None = None  # gets any refusal, before the event's next claim is sent
    created: float = field(default_factory=time.monotonic)
    due: float = 0  # for a completion or a step's result, when its lease ends, so that another attempt could repeat the effect
    answered: bool = False
    delay: float = 0  # the seconds between the last send and the next
    error: WarifuError | None = None  # the last failure; once the report is answered, why the server refused it

    @property
    def refusal(self) -> WarifuError | None:
        return self.error if self.answered else None

    @property
    def size(self) -> int:
        return len(self.stored.body if self.stored else self.step.result if self.step else b"")


def resend_delay(report: Report, error: WarifuError | None, state: str, age: float) -> float | None:
    """Returns the seconds until the next send of a report, or None if it needs none."""
    if error is None:
        # A delayed claim can arrive after the report that abandons it.
        repeat = report.kind == "abandoned attempt" and state != "COMPLETED" and age < _ABANDON_FOR
        return min(max(age, 1), 25) if repeat else None
    if _is_final(error) or age > _RESEND_FOR:
        return None
    if report.kind == "abandoned attempt":  # an outage leaves thousands, and no effect can repeat without them
        return min(max(error.retry_after, age / 4, 1), 8)
    # It is short, because another worker can take the event over as soon as the server is back.
    return min(max(error.retry_after, 1), 8)


def _is_final(error: WarifuError) -> bool:
    if error.kind == "INVALID":
        return not error.field.endswith("ran_at")  # a time ahead of the server's clock becomes valid
    return error.kind in ("STALE", "RESULT_CONFLICT", "ATTEMPT_ENDED")  # an operator can correct a refused key


class Backlog:
    def __init__(self, background: Background) -> None:
        self._background = background
        self._lock = _threads.new_lock()
        self._jobs: dict[Report, Job] = {}
        self._by_event: dict[tuple[str, str], list[Report]] = {}
        self._bytes = 0

    @property
    def full(self) -> bool:
        return len(self._jobs) >= _REPORTS_MAX or self._bytes >= _BODY_BYTES_MAX

    def add(self, report: Report) -> None:
        """Keeps a report until it is answered. The caller sends a completion, release or step itself, with `confirm`."""
        if report.kind == "abandoned attempt" and len(self._jobs) >= _REPORTS_MAX // 2:
            log.warning("too many abandoned attempts; a lease of %s is left to expire", report.event.consumer)
            return
        with self._lock:
            self._jobs[report] = partial(self._resend, report)
            self._by_event.setdefault((report.event.consumer, report.event.id), []).append(report)
            self._bytes += report.size
        self._schedule(report, _TAKEOVER_DELAY if report.kind in _METHODS else 0)

    def of(self, event: Event) -> list[Report]:
        with self._lock:
            return list(self._by_event.get((event.consumer, event.id), ()))

    def confirm(self, report: Report, until: float) -> Flow[None]:
        """Sends a report until the server answers or the time has come. The background then takes over."""
        while not (yield from self.send(report)) and (left := until - time.monotonic()) > 0:
            if left < report.delay:
                yield Pause(left)
                return
            self._schedule(report, report.delay + _TAKEOVER_DELAY)
            yield Pause(report.delay)

    def send(self, report: Report) -> Flow[bool]:
        """Sends a report once, and returns whether the server answered."""
        if report not in self._jobs:
            return report.answered
        error, state = None, ""
        try:
            yield from self._send_earlier(report)
            state = yield from _call(report)
        except WarifuError as failure:
            error = failure
        delay = resend_delay(report, error, state, time.monotonic() - report.created)
        answered = error is None or delay is None
        if answered and report.on_answer:
            report.on_answer(error)
        with self._lock:
            if report not in self._jobs:  # a concurrent send has ended it
                return report.answered
            report.error, report.answered = error, report.answered or answered
            if delay is None:
                self._remove(report)
        if delay is None:
            _log_unrecorded(report)
        else:
            report.delay = delay * random.uniform(0.5, 1)
            self._schedule(report, report.delay)
        return answered

    def drain(self, deadline: float) -> None:
        """Sends each report until the deadline, and a completion until its lease ends. It then drops them all."""
        with self._lock:
            reports = list(self._jobs)
        tasks = [self._background.start(self._send_last(report, max(deadline, report.due))) for report in reports]
        for report, task in zip(reports, tasks, strict=True):
            task.wait()
            with self._lock:
                if report not in self._jobs:
                    continue
                self._remove(report)
            _log_unrecorded(report)

    def _send_earlier(self, report: Report) -> Flow[None]:
        # Without its steps, a freed event would repeat a finished one, or go into doubt over a start that had no effect.
        for step in report.after:
            if not (yield from self.send(step)) or (step.refusal and step.refusal.kind != "STALE"):
                raise unsaved_step(step)
        if report.kind == "unprotected run":  # the server records none while another attempt holds its event
            for other in self.of(report.event):
                if other.kind == "abandoned attempt" and not (yield from self.send(other)):
                    return

    def _send_last(self, report: Report, until: float) -> Flow[None]:
        while not (yield from self.send(report)) and report in self._jobs and time.monotonic() < until:
            yield Pause(0.2)

    def _resend(self, report: Report) -> Task[bool]:
        return self._background.start(self.send(report))

    def _schedule(self, report: Report, delay: float) -> None:
        with self._lock, suppress(WarifuError):  # without a thread, the event's next delivery or `drain` sends it
            if job := self._jobs.get(report):
                self._background.scheduler.add(job, delay)

    def _remove(self, report: Report) -> None:
        self._background.scheduler.remove(self._jobs.pop(report))
        self._bytes -= report.size
        key = report.event.consumer, report.event.id
        self._by_event[key].remove(report)
        if not self._by_event[key]:
            del self._by_event[key]


def unsaved_step(report: Report) -> WarifuError:
    """Returns the error of a call that was not sent, because the report of a step must precede it."""
    cause = report.error or WarifuError("UNAVAILABLE", "the server has not answered")
    error = WarifuError(cause.kind, f"an earlier step is not yet saved: {cause.message}", retry_after=cause.retry_after)
    error.not_applied = True
    return error


def _call(report: Report) -> Flow[str]:
    """Returns the event's state."""
    method = _METHODS.get(report.kind, "Reconcile")
    try:
        answer = yield from _flow.call(method, report.request)
    except WarifuError as error:
        # The consumer's limit or a proxy's has refused the result. The outcome alone still prevents a repeat.
        if error.kind != "INVALID" or not _is_final(error) or not (report.stored or report.step):
            raise
        if report.stored:
            report.request = report.request | {"completion": _wire.completion(report.stored, omit=True)}
        elif report.step:
            report.request = report.request | {"steps": [report.step.without_result().message()]}
        answer = yield from _flow.call(method, report.request)
    state = answer.enum("state", "STATE_")
    if method == "Reconcile":
        if finding := answer.get("findingId", ""):
            log.warning("an unprotected run of %s needs review; see finding %s", report.event.consumer, finding)
        return state
    _wire.check_status(answer, report.kind)
    return state


def _log_unrecorded(report: Report) -> None:
    had_effect = report.stored or (report.step and report.step.status == "FINISHED")
    if not report.answered or (had_effect and report.error):
        event = report.event
        log.error("the %s of event %s of %s was not recorded: %s", report.kind, event.id, event.consumer, report.error)
