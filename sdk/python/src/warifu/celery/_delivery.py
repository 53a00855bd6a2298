"""One call of a task: it runs the task, replays its result, or makes its message wait."""

import inspect
import math
import time
from annotationlib import Format
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextvars import ContextVar
from typing import TYPE_CHECKING, TypedDict, cast

from celery import exceptions
from celery.backends.base import DisabledBackend
from kombu.utils import json

from warifu import Codec, Event, Reject, RejectedError, Retryable, StepError, WarifuError
from warifu.celery import _chords
from warifu.celery._core import NAME, check_finished, deadline, event_reader, is_running, open_step, probe
from warifu.celery._message import Message
from warifu.celery._waiting import ResultPending, is_final

if TYPE_CHECKING:
    from warifu.celery._task import WarifuTask

MAPS = ("celery.map", "celery.starmap")  # they only call their items, so their message can run again
_CODEC = Codec(json.dumps, json.loads)  # keeps the types that Celery's JSON has, such as Decimal
_IGNORED = "warifu-ignored"  # the key in the result of a task that raised Ignore; its value is a Replaced or None

retrying: ContextVar[object] = ContextVar("warifu_retrying")  # the task that has called `retry`
worker_settings: dict[str, float | None] = {}  # from the worker's command line, which a task's attributes omit


class Replaced(TypedDict):
    """A task that has replaced itself. The replacement inherits its ID."""

    id: str | None
    root: str | None
    depth: int


def depth(task: WarifuTask) -> int:
    """Returns the number of replacements that led to the task's request."""
    return int(task.request.get("replaced_task_nesting") or 0)


class Delivery:
    def __init__(self, task: WarifuTask, body: Callable[[], object], *, direct: bool) -> None:
        """`body` runs the task. A direct call has no request of its own."""
        self._task, self._body, self._direct = task, body, direct
        self._message = _message_of(task, direct)
        self._hard_limit = math.inf
        self._end: Future[object] = Future()  # what Celery gets; while it is unset, the message must not be dropped

    def deliver(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> object:
        try:
            self._decide(args, kwargs)
        except Exception as error:
            # Once the task has run, even an unconfirmed completion ends it: the client resends that completion,
            # and a new message could repeat the task.
            if not self._end.done():
                if not self._message:
                    raise
                self._message.postpone(error, self._task.wait_max, self._hard_limit)
        return self._end.result()

    def _decide(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> None:
        """Sets the delivery's end, or raises the reason why it has none."""
        task = self._task
        limits = (task.request.timelimit or [None])[0], task.time_limit, worker_settings.get("time_limit")
        self._hard_limit = float(next(filter(None, limits), math.inf))
        if not self._direct:
            _chords.leave_if_ended(task)
        try:
            inspect.signature(task.run, annotation_format=Format.FORWARDREF).bind(*args, **kwargs)
        except TypeError as error:  # no delivery of these arguments can run, with or without Warifu
            self._end.set_exception(error)
            return
        event = self._read_event(args, kwargs)
        if is_running(event):
            self._run_nested()
        else:
            self._once(event)

    def _read_event(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> Event:
        task, options = self._task, type(self._task)  # on the instance, a function would become a method
        task_id = f"{task.request.id}/{depth(task)}" if depth(task) else str(task.request.id)
        if not NAME.fullmatch(task.consumer_name):  # the event's INVALID would blame the message, and drop it
            raise ValueError(f"the task's consumer {task.consumer_name!r} is not a valid name")
        event_id = options.event_id or (lambda *_, **__: task_id)
        return event_reader(task.run, task.consumer_name, event_id, options.digests)(*args, **kwargs)

    def _run_nested(self) -> None:
        """Runs a call from inside the same event's handler, which has the lease already."""
        try:
            self._end.set_result(self._body())
        except Exception as error:
            self._end.set_exception(error)

    def _once(self, event: Event) -> None:
        try:
            value = self._claim_and_run(event)
        except WarifuError as error:
            if self._end.done() or not is_final(error):
                raise
            self._count_once_in_chord()
            if not (error.accepted and self._has_succeeded()):
                raise
            self._end.set_exception(exceptions.Ignore())  # Celery has stored the result that Warifu could not
            return
        if self._end.done():
            return
        if isinstance(value, dict) and _IGNORED in value:
            self._replay_ignored(event, value[_IGNORED])
        else:
            self._count_once_in_chord()
            self._end.set_result(value)

    def _claim_and_run(self, event: Event) -> object:
        # At the hard limit, Celery would drop the task or its completion.
        task, now = self._task, time.monotonic()
        claim_by, confirm_by = now + self._hard_limit * 0.5, now + self._hard_limit * 0.8
        token = deadline.set(claim_by)
        try:
            if self._message and self._message.wait.outage:
                probe(task.client, event)  # a claim before another worker's resent completion would repeat the task
                raise WarifuError("IN_PROGRESS", "Warifu is back, and completions go first")
            result = task.client.do(
                event,
                lambda _: self._run(confirm_by),
                lease=task.lease,
                recovery=task.recovery,
                step_recovery=task.step_recovery,
                codec=_CODEC,
                outside_transaction=task.outside_transaction,
            )
            return result.value
        finally:
            deadline.reset(token)

    def _run(self, confirm_by: float) -> object:
        """Runs the task, keeps its end for Celery, and translates that end for Warifu."""
        deadline.set(math.inf)
        token = retrying.set(None)
        try:
            try:
                value = self._body()
            except Retryable as cause:
                self._task.retry(exc=cause)
            check_finished(value)
            self._end.set_result(value)
        except Reject as rejection:
            self._end.set_exception(RejectedError(rejection.value))
            raise
        except Exception as error:
            if retrying.get() is not self._task and _waits_for_step(error):
                raise  # the delivery has no end, so its message waits
            self._end.set_exception(error)
        finally:
            retried = retrying.get() is self._task
            retrying.reset(token)
            deadline.set(confirm_by)

        failure = self._end.exception()
        requeued = isinstance(failure, exceptions.Reject) and getattr(failure, "requeue", False)
        if retried or requeued or isinstance(failure, exceptions.Retry):
            raise Retryable
        if isinstance(failure, exceptions.Ignore):
            return {_IGNORED: self._task.request.get("warifu_replaced")}
        return self._end.result()

    def _replay_ignored(self, event: Event, first: Replaced | None) -> None:
        """Ends the duplicate of a task that raised Ignore, as `replace` does."""
        task = self._task
        if first and first["root"] == task.request.root_id and first["depth"] < depth(task):
            self._once(Event(event.consumer, f"{event.id}/{depth(task)}", event.digests))  # a descendant continues the event
        elif not first or first["id"] == task.request.id:
            self._end.set_exception(exceptions.Ignore())
        elif isinstance(task.backend, DisabledBackend) or task.ignore_result:
            raise WarifuError("NO_RESULT", "the event's task was replaced, and Celery keeps no result of the replacement")
        elif not (replacement := task.AsyncResult(str(first["id"]))).ready():
            raise WarifuError("IN_PROGRESS", "the event's task was replaced by one that has not ended")
        elif replacement.successful():
            self._end.set_result(replacement.result)
        else:
            self._end.set_exception(cast(BaseException, replacement.result))

    def _count_once_in_chord(self) -> None:
        """Decides whether a duplicate counts in its chord. It must if the first delivery's worker died too early."""
        if self._direct or not self._message:
            return
        _chords.leave_if_ended(self._task)
        if _chords.is_counted(self._task) and not self._message.wait.completed:
            raise ResultPending("IN_PROGRESS", "the event has ended, and its first delivery may still count in the chord")

    def _has_succeeded(self) -> bool:
        if not self._message or isinstance(self._task.backend, DisabledBackend):
            return False
        return self._task.AsyncResult(str(self._message.task.request.id)).successful()


def _waits_for_step(error: Exception) -> bool:
    """Reports whether a task's error leaves steps that a later delivery must continue. `Ignore` completes the event."""
    if isinstance(error, BaseExceptionGroup) and error.split(StepError)[1] is None:
        return True
    return isinstance(error, StepError) or (open_step() is not None and not isinstance(error, exceptions.Ignore))


def _message_of(task: WarifuTask, direct: bool) -> Message | None:
    """Returns the message that can wait for this call: the task's own, or that of a map."""
    owner = task.app.current_worker_task if direct else task
    if not owner or owner.request.is_eager or (direct and owner.name not in MAPS):
        return None
    return Message(owner, is_map=direct)
