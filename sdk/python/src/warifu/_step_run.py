"""The steps of one run of a handler: which may start, how far each has come, and their saves."""

from contextvars import ContextVar
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial

from warifu import _flow, _threads, _wire
from warifu._backlog import Report
from warifu._engine import Engine
from warifu._errors import StepError, WarifuError
from warifu._flow import Flow, Pause, deadline
from warifu._lease import Grant
from warifu._step_report import STEPS_MAX, StepReport, is_name, read_steps


class _Phase(Enum):
    IDLE = auto()  # it has had no effect in this run
    STARTING = auto()  # its start may be saved, but its function has not been called
    RUNNING = auto()  # or its function has ended with an unknown outcome
    OPEN = auto()  # the same, for a held step
    FINISHED = auto()  # its result may be unconfirmed, because a release is sent only after it


@dataclass(frozen=True)
class Summary:
    """What a run's steps mean for its handler's error."""

    unknown: bool  # the next worker cannot know the outcome of a step
    finished: bool  # a step has had its effect, in this run or an earlier one
    open: str | None  # a held step whose outcome is unknown
    unconfirmed: tuple[Report, ...]  # they must precede a release


class StepRun:
    """Any thread may call it."""

    def __init__(self, engine: Engine, grant: Grant, answer: _wire.Message, *, outside_transaction: bool) -> None:
        self.engine, self.grant, self.outside_transaction = engine, grant, outside_transaction
        self.record_consumer = answer.get("recordConsumer", "") or grant.event.consumer
        self._recorded = read_steps(answer)  # as of the grant
        self._lock = _threads.new_lock()
        self._phases: dict[str, _Phase] = {}
        self._unconfirmed: dict[str, Report] = {}  # by the step's name
        self._count = len(self._recorded)  # of the event's steps
        self._ended = False
        self.waiting: list[str] = []  # the async steps that wait for the server
        engine.unsaved_steps.begin(grant)

    def begin(self, name: str, *, hold: bool) -> Flow[StepReport | None]:
        """Returns the step's earlier result. Without one, the caller goes on with `enter` or `withdraw`."""
        recorded = self._recorded.get(name)
        if recorded and recorded.status == "FINISHED":
            return recorded
        if unsaved := self.engine.unsaved_steps.find(self.grant, name):
            yield from self.confirm(self.finish(unsaved))
            return unsaved
        if recorded and recorded.status == "STARTED":  # the server grants no such event
            self._move(name, _Phase.OPEN)
            raise StepError("IN_DOUBT", f"the outcome of step {name!r} is unknown", name)
        if hold:
            yield from self._save_start(name)
        return None

    def admit(self, name: str) -> None:
        """Takes the name for one step, or raises the reason why that cannot run."""
        if not is_name(name):
            raise StepError("INVALID", "a step's name must be 1-128 bytes of UTF-8 without control characters", str(name))
        with self._lock:
            self._check_running(name)
            if name in self._phases:
                raise StepError("INVALID", f"the step name {name!r} is used twice in one attempt", name)
            if name not in self._recorded:
                if self._count >= STEPS_MAX:
                    raise StepError("INVALID", f"an event can have at most {STEPS_MAX} steps", name)
                self._count += 1
            self._phases[name] = _Phase.IDLE

    def enter(self, name: str, *, hold: bool) -> None:
        """Precedes the call of the step's function."""
        with self._lock:
            self._check_running(name)
            self._phases[name] = _Phase.OPEN if hold else _Phase.RUNNING

    def withdraw(self, name: str) -> None:
        """Takes back the start of a step whose function will not be called."""
        with self._lock:
            if self._phases[name] is _Phase.STARTING:
                self._no_effect(name)

    def fail(self, name: str) -> Report | None:
        """Follows a function whose error says that it had no effect."""
        with self._lock:
            return self._no_effect(name)

    def finish(self, step: StepReport) -> Report | None:
        """Queues a result, so that the server learns it even if the caller is interrupted."""
        if self.grant.unprotected:
            self.engine.unsaved_steps.put(self.grant, step)
            self._move(step.name, _Phase.FINISHED)
            return None
        report = self._report(step)
        report.due = report.created + max(self.grant.remaining, self.engine.timeout)
        report.on_answer = partial(self._answered, step)
        with self._lock:
            self._phases[step.name], self._unconfirmed[step.name] = _Phase.FINISHED, report
            self.engine.backlog.add(report)
        return report

    def confirm(self, report: Report | None) -> Flow[None]:
        """Waits for a result while the lease lasts, and tries a report of no effect once. The background does the rest."""
        if not report or not report.step:
            return
        yield from self.engine.backlog.confirm(report, min(report.due, deadline.get()))
        if report.step.status != "FINISHED":
            return
        if report.error or not report.answered:
            cause = report.error or WarifuError("UNAVAILABLE", "the server has not answered")
            raise self._failed_save(report.step.name, "has run, but its result is not confirmed", cause)
        with self._lock:
            del self._unconfirmed[report.step.name]

    def end(self) -> None:
        """No step starts after the handler. A start in flight is withdrawn now, so that this precedes any release."""
        with self._lock:
            self._ended = True
            for name, phase in self._phases.items():
                if phase is _Phase.STARTING:
                    self._no_effect(name)

    def summary(self) -> Summary:
        with self._lock:
            phases, unconfirmed = dict(self._phases), tuple(self._unconfirmed.values())
        refused = any(report.refusal and report.step and report.step.status == "FINISHED" for report in unconfirmed)
        return Summary(
            unknown=refused or any(phase in (_Phase.RUNNING, _Phase.OPEN) for phase in phases.values()),
            finished=_Phase.FINISHED in phases.values() or any(step.status == "FINISHED" for step in self._recorded.values()),
            open=next((name for name, phase in phases.items() if phase is _Phase.OPEN), None),
            unconfirmed=unconfirmed,
        )

    def _answered(self, step: StepReport, refusal: WarifuError | None) -> None:
        if refusal:
            self.engine.unsaved_steps.put(self.grant, step)
        else:
            self.engine.unsaved_steps.remove(self.grant, step.name)

    def _save_start(self, name: str) -> Flow[None]:
        if self.grant.unprotected:
            raise StepError("UNAVAILABLE", f"step {name!r} is held, so it does not run unprotected", name)
        with self._lock:
            self._check_running(name)
            self._phases[name] = _Phase.STARTING
        request, tries = self._request(StepReport(name, "STARTED", self._number(name))), 0
        while self._phases[name] is _Phase.STARTING:
            tries += 1
            try:
                _wire.check_status((yield from _flow.call("Save", request)), "start")
                return
            except WarifuError as error:
                if self._phases[name] is not _Phase.STARTING:  # its own withdrawal may have made it stale
                    return
                if (delay := _flow.retry_delay(error, tries)) is None:
                    raise self._failed_save(name, "has not run, because its start is not confirmed", error) from error
            yield Pause(delay)

    def _failed_save(self, name: str, what: str, cause: WarifuError) -> StepError:
        if cause.kind == "STALE":
            self.grant._lose()
        error = StepError("LEASE_LOST" if cause.kind == "STALE" else cause.kind, f"step {name!r} {what}: {cause.message}", name)
        error.retry_after = max(error.retry_after, cause.retry_after)
        return error

    def _check_running(self, name: str) -> None:
        if self._ended:
            raise StepError("INVALID", f"step {name!r} cannot start, because its handler has ended", name)
        if self.grant.lost:
            raise StepError("LEASE_LOST", f"step {name!r} cannot start, because the lease is lost", name)

    def _no_effect(self, name: str) -> Report | None:
        """The caller has the lock, so that no release can be queued between the new phase and its report."""
        started = self._phases[name] in (_Phase.STARTING, _Phase.OPEN)
        self._phases[name] = _Phase.IDLE
        if not started:
            return None
        report = self._unconfirmed[name] = self._report(StepReport(name, "NO_EFFECT", self._number(name)))
        self.engine.backlog.add(report)
        return report

    def _move(self, name: str, phase: _Phase) -> None:
        with self._lock:
            self._phases[name] = phase

    def _number(self, name: str) -> int:
        return self._recorded[name].number + 1 if name in self._recorded else 1

    def _report(self, step: StepReport) -> Report:
        return Report("step", self.grant.event, self._request(step), self.engine, step=step)

    def _request(self, step: StepReport) -> _wire.Body:
        grant, event = self.grant, self.grant.event
        owner: _wire.Body = {"consumer": event.consumer, "eventId": event.id, "attemptId": grant.attempt_id}
        return owner | {"fence": str(grant.fence), "steps": [step.message()]}


running_steps: ContextVar[StepRun | None] = ContextVar("warifu_steps", default=None)
