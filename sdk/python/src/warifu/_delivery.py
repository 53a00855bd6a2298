"""One delivery of an event, from its claim to its completion. Both clients run these flows."""

import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from typing import Literal, TypedDict

from warifu import _flow, _recovery, _result, _wire
from warifu._backlog import Report, ReportKind, unsaved_step
from warifu._calls import Call
from warifu._codec import Codec, handler_codec
from warifu._engine import Engine
from warifu._errors import Reject, Retryable, StepError, WarifuError, handler_failure, open_step_error, ungrouped
from warifu._event import Event
from warifu._flow import Flow, Pause, Task, deadline
from warifu._lease import Grant, JointRenewals, Lease, running
from warifu._recovery import Doubt, Recovery
from warifu._result import Result, Stored
from warifu._step_report import running_step
from warifu._step_run import StepRun, running_steps

_DECISIONS = {
    "IN_PROGRESS": "another attempt holds the lease",
    "IN_DOUBT": "an earlier attempt's outcome is unknown; resolve it with 'warifu claims resolve'",
    "MISMATCH": "the event ID was already used with different content",
    "TOO_OLD": "the event is too old to deduplicate",
}


class Options(TypedDict, total=False):
    lease: float | None  # in seconds; the default is the consumer's
    codec: Codec  # the default follows the handler's return annotation
    recovery: Recovery | None
    step_recovery: Mapping[str, Recovery] | None  # the lookups of held steps, by name
    outside_transaction: bool  # no rollback of the caller's open transaction can undo the effect


def checked_options(options: Options, handler: Callable[..., object]) -> Options:
    """Returns the options with a codec, or raises if they are unusable."""
    if unknown := options.keys() - Options.__optional_keys__:
        raise TypeError(f"unknown options: {', '.join(sorted(unknown))}")
    if (lease := options.get("lease")) is not None and not 1 <= lease <= 86400:
        raise ValueError("lease must be between 1 s and 24 h")
    if (by_step := options.get("step_recovery")) and not _recovery.is_step_recovery(by_step):
        raise TypeError("step_recovery must map step names to warifu.Recovery")
    return {**options, "codec": options.get("codec") or handler_codec(handler)}


class Delivery[T]:
    """Pass the flows of `claim`, `recover` and `confirm` to `run` or `start`. Call `close` at the end, whatever happened."""

    def __init__(self, engine: Engine, event: Event, options: Options, renewals: JointRenewals | None = None) -> None:
        """The options come from `checked_options`."""
        self._engine, self._event, self._options, self._renewals = engine, event, options, renewals
        self._codec, lease = options["codec"], options.get("lease")
        self._lease_field: _wire.Body = {"lease": f"{lease:.3f}s"} if lease else {}
        self._attempt_id = str(uuid.uuid4())
        self._identity: _wire.Body = {"consumer": event.consumer, "eventId": event.id, "attemptId": self._attempt_id}
        # "unused" means that the attempt may hold the event now or later, although no effect belongs to it.
        self._state: Literal["unsent", "unused", "used"] = "unsent"
        self._unanswered = False  # a try of the claim may still arrive
        self._known = False  # the event has run or may be running, here or elsewhere
        self._lease: Lease | None = None
        self._steps: StepRun  # set with the grant
        self._started: datetime  # set by `begin`
        self._report: Report | None = None
        self._step_reports: Sequence[Report] = ()  # unconfirmed when the handler gave up its grant
        self._task: Task[object] | None = None  # the last flow that ran in the background
        self.end: Result[T] | WarifuError = WarifuError("HANDLER_FAILED", "the handler has not ended")
        self._may_fail_open = engine.enter(event)

    def run[R](self, flow: Flow[R]) -> R:
        """Blocks until the flow has ended."""
        return self.start(flow).wait() if self._engine.batching else self._engine.run_here(flow)

    def start[R](self, flow: Flow[R]) -> Task[R]:
        task = self._engine.background.start(flow)
        self._task = task
        return task

    def claim(self) -> Flow[Result[T] | Grant | Doubt]:
        answered = True
        for report in self._engine.backlog.of(self._event):  # the server may not know how earlier attempts ended
            answered = answered and (yield from self._engine.backlog.send(report))
            if report.stored and not answered:
                return self._replay_unconfirmed(report, report.stored)
            if report.step and not answered:  # the next grant would repeat it
                raise unsaved_step(report)
        if recovery := self._options.get("recovery"):
            yield from self._engine.require_hold(self._event.consumer)
        call = yield from self._send_claim({})
        if not call.answer().child("doubt").fields:
            return self._decide(call)
        doubt = _recovery.doubt_of(self._event, call.answer(), recovery, self._options.get("step_recovery") or {})
        return doubt or self._decide(call)

    def recover(self, doubt: Doubt, answers: Sequence[object]) -> Flow[Result[T] | Grant]:
        """`answers` are what the lookups returned."""
        fields: _wire.Body = {"recoverFence": doubt.fence}
        if doubt.open_steps:
            fields["recoveredSteps"] = _recovery.recovered_steps(doubt.open_steps, answers)
        if doubt.open_steps or (found := _recovery.checked(answers[0])) is None:
            return self._decide((yield from self._send_claim(fields)))
        if doubt.has_steps:
            raise WarifuError("IN_DOUBT", "the lookup has found the effect, but it cannot complete an event that has steps")
        result: Result[T] = _result.fresh("SUCCEEDED", found.value, self._codec)
        try:
            call = yield from self._send_claim(fields | {"record": _wire.completion(result.stored, omit=False)})
        except WarifuError as error:
            if error.kind != "INVALID":
                raise
            call = yield from self._send_claim(fields | {"record": _wire.completion(result.stored, omit=True)})
        if call.answer().enum("decision", "DECISION_") != "GRANTED":
            return self._decide(call)
        self._state = "used"
        return replace(result, replayed=True)

    @contextmanager
    def handling(self, grant: Grant) -> Iterator[Callable[[T], None]]:
        """Surrounds the handler of this event alone, and yields the function that takes its value."""
        self.begin(grant)
        tokens = running.set(grant), running_steps.set(self._steps), running_step.set(None)
        try:
            try:
                yield lambda value: self.finish(grant, _result.fresh("SUCCEEDED", value, self._codec))
            finally:
                self._steps.end()
        except Reject as rejection:
            self.finish(grant, _result.fresh("REJECTED", rejection.value, self._codec))
        except BaseException as raised:
            if (unknown := self.fail(grant, raised)) is raised:
                raise
            if unknown is not None:
                raise unknown from unknown.__cause__
        finally:
            running.reset(tokens[0])
            running_steps.reset(tokens[1])
            running_step.reset(tokens[2])

    def begin(self, grant: Grant) -> None:
        """Precedes the handler, and raises LEASE_LOST if that must not run. `finish`, `fail` or `take_back` follows it."""
        grant.check()
        self._state, self._started = "used", datetime.now(UTC)

    def take_back(self) -> None:
        """The handler has had no effect, and may run again under the same grant."""
        self._state = "unused"

    def finish(self, grant: Grant, result: Result[T]) -> None:
        self.end = replace(result, unprotected=True) if grant.unprotected else result
        self._report_run(grant, result.stored)
        self._engine.unsaved_steps.forget(self._event)

    def fail(self, grant: Grant, raised: BaseException) -> BaseException | None:
        """Returns the caller's error if the outcome is unknown. Otherwise the event is released, and `confirm` follows."""
        cause, steps = ungrouped(raised), self._steps.summary()
        if isinstance(cause, Retryable | StepError) and not steps.unknown:
            self.end = handler_failure(cause, released=True)
            self._step_reports = steps.unconfirmed
            self._release(grant, after_steps=steps.finished)
            return None
        if self._report is None:
            self._report_run(grant, None)
        if steps.open and isinstance(cause, Exception):
            error = open_step_error(steps.open)
            error.__cause__ = cause
            return error
        if isinstance(cause, Retryable | StepError) or (isinstance(cause, WarifuError) and cause.kind != "LEASE_LOST"):
            return handler_failure(cause, released=False)
        return raised

    def _release(self, grant: Grant, *, after_steps: bool) -> None:
        if grant.unprotected and after_steps:  # no record has those steps, so the journal must keep the run
            self._known = False
            self._report_run(grant, None)
            return
        self._known = after_steps  # an unprotected run would repeat them
        if grant.unprotected or self._unanswered:
            self._state = "unused"
        if not grant.unprotected:
            self._report = self._add_report("release", {"fence": str(grant.fence)})

    def confirm(self) -> Flow[Result[T]]:
        """Sends the handler's outcome. It waits for a completion while the lease lasts, and then leaves it queued."""
        report = self._report
        if report and report.kind != "unprotected run":
            yield from self._engine.backlog.confirm(report, min(report.due, deadline.get()))
        if isinstance(self.end, WarifuError):
            raise self.end
        if report and report.kind == "completion" and (report.error or not report.answered):
            error = _unconfirmed(report)
            error.applied = True
            raise error
        return self.end

    def close(self) -> None:
        """After a cancellation, a flow may still be waiting for the server. The delivery then ends with it."""
        if self._task:
            self._task.on_done(self._end)
        else:
            self._end()

    def _end(self) -> None:
        if self._lease:
            self._lease.stop()
        if self._state == "unused":
            self._add_report("abandoned attempt", {"evidence": "EVIDENCE_NOT_STARTED"})
        self._engine.leave(self._event, known=self._known)

    def _send_claim(self, fields: _wire.Body) -> Flow[Call]:
        """Returns the try that got an answer."""
        request = self._identity | self._lease_field | fields | {"digests": _wire.digests(self._event)}
        if self._event.time:
            request["eventTime"] = self._event.time.astimezone(UTC).isoformat()
        if not self._may_fail_open or "recoverFence" in fields:
            request["onUnavailable"] = "ON_UNAVAILABLE_FAIL_CLOSED"
        tries = 0
        while True:
            tries += 1
            self._state = "unused"  # before the call, which a signal may interrupt
            yield (call := Call("Claim", request))
            try:
                answer = call.answer()
            except WarifuError as error:
                request = call.request
                self._known = self._known or call.refetching
                self._unanswered = self._unanswered or call.refetching or not error.not_applied
                self._state = "unused" if self._unanswered else "unsent"
                if (delay := _flow.retry_delay(error, tries)) is None:
                    raise
                yield Pause(delay)
                continue
            self._known = True
            decision = answer.enum("decision", "DECISION_")
            if decision == "DUPLICATE" or (decision in _DECISIONS and not self._unanswered):
                self._state = "unsent"
            return call

    def _decide(self, call: Call) -> Result[T] | Grant:
        answer = call.answer()
        match answer.enum("decision", "DECISION_"):
            case "GRANTED":
                grant = answer.child("grant")
                if not (fence := grant.get("fence", "")).isdecimal():
                    raise _wire.malformed("grant")
                renewal = self._identity | {"fence": fence} | self._lease_field
                self._lease = Lease(self._engine.background, renewal, call.sent, grant.seconds("leaseRemaining"), self._renewals)
                return self._accept(
                    Grant(self._event, self._attempt_id, int(fence), grant.get("attempt", 0), self._lease), answer
                )
            case "UNPROTECTED":
                return self._accept(Grant(self._event, self._attempt_id), answer)
            case "DUPLICATE":
                return _result.replayed(_wire.read_stored(answer.child("result")), self._codec)
            case "IN_PROGRESS" | "IN_DOUBT" | "MISMATCH" | "TOO_OLD" as kind:
                raise WarifuError(kind, _DECISIONS[kind], retry_after=answer.seconds("retryAfter"))
            case _:
                raise _wire.malformed("decision")

    def _accept(self, grant: Grant, answer: _wire.Message) -> Grant:
        self._steps = StepRun(self._engine, grant, answer, outside_transaction=self._options.get("outside_transaction", False))
        return grant

    def _replay_unconfirmed(self, report: Report, stored: Stored) -> Result[T]:
        """Only a run that was accepted without the server, and has the same content, is replayed without it."""
        if report.kind != "unprotected run" or {*report.event.digests} != {*self._event.digests}:
            raise _unconfirmed(report)
        return _result.replayed(stored, self._codec)

    def _report_run(self, grant: Grant, stored: Stored | None) -> None:
        """Without `stored`, the outcome is unknown. A lease is then left to expire."""
        fields: _wire.Body = {"completion": _wire.completion(stored, omit=False)} if stored else {}
        if grant.unprotected:
            fields["evidence"] = "EVIDENCE_RAN" if stored else "EVIDENCE_MAY_HAVE_RUN"
            fields |= {"ranAt": self._started.isoformat(), "digests": _wire.digests(self._event)}
            self._report = self._add_report("unprotected run", fields, stored)
        elif stored:
            self._report = self._add_report("completion", fields | {"fence": str(grant.fence)}, stored)
            self._report.due = self._report.created + max(grant.remaining, self._engine.timeout)

    def _add_report(self, kind: ReportKind, fields: _wire.Body, stored: Stored | None = None) -> Report:
        report = Report(kind, self._event, self._identity | fields, self._engine, stored, after=self._step_reports)
        self._engine.backlog.add(report)
        return report


def _unconfirmed(report: Report) -> WarifuError:
    cause = report.error or WarifuError("UNAVAILABLE", "the server has not answered")
    message = f"the handler has run, but its outcome is not confirmed: {cause.message}"
    return WarifuError(cause.kind, message, retry_after=cause.retry_after)
