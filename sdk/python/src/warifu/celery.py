"""A Celery task class that runs each task once. It needs the extra `warifu[celery]`."""

import inspect
import random
import time
import uuid
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from functools import partial
from typing import NoReturn

import celery
from celery import exceptions, signals
from celery.backends.base import DisabledBackend
from celery.canvas import Signature
from kombu.utils import json

from warifu import _wire
from warifu._client import Client
from warifu._delivery import Recovery
from warifu._disposition import disposition
from warifu._engine import close_all
from warifu._errors import Reject, RejectedError, Retryable, WarifuError
from warifu._event import Digests, Event, EventId, id_of_call
from warifu._result import Codec, T, check_finished, log

__all__ = ["WarifuTask"]

_CODEC = Codec(json.dumps, json.loads)  # keeps the types that Celery's JSON has, such as Decimal
_IGNORED = {"warifu-ignored": True}  # the result of a task that raised Ignore, as Task.replace does
_WAIT_HEADER = "warifu_wait"

# A pool process ends with os._exit, which skips the exit handlers.
signals.worker_process_shutdown.connect(lambda **_: close_all(), weak=False)


class WarifuTask(celery.Task):  # type: ignore[type-arg]  # Celery 5.4 cannot subscript it
    """Use it as `@app.task(base=WarifuTask)`. The attributes below are options of that decorator."""

    acks_late = True  # with the next line, the broker redelivers the task of a killed worker
    reject_on_worker_lost = True

    client = Client()
    consumer: str | None = None  # the default is the task's name
    event_id: EventId | None = None  # the default is the task's ID
    digests: Digests | None = None
    lease: float | None = None
    recovery: Recovery | None = None
    wait_max: float = 7 * 86400  # after so many seconds of waiting, a task fails with its last error

    def __call__(self, *args: object, **kwargs: object) -> object:
        if self.request.called_directly or self.request.get("warifu_event"):  # a plain function call
            return super().__call__(*args, **kwargs)
        event = self._event(args, kwargs)
        self.request.update(warifu_event=event)
        wait = (self.request.headers or {}).pop(_WAIT_HEADER, {})  # Celery's own retry must not inherit it
        ran: Future[object] = Future()
        try:
            if wait.get("outage"):
                self._await_recovery(event)
            run = partial(self._run, partial(self.run, *args, **kwargs), ran)
            value = self.client.do(event, lambda _: run(), lease=self.lease, recovery=self.recovery, codec=_CODEC).value
        except Exception as error:
            if not ran.done():
                self._skip(error, wait)
        if ran.done():  # even if the completion is unconfirmed: the client resends it, and a new message could repeat
            return ran.result()
        if value == _IGNORED:
            raise exceptions.Ignore
        return value

    def retry(self, *args: object, **options: object) -> NoReturn:
        """Releases the event when the task ends, also if no retry is left."""
        if isinstance(cause := options.get("exc"), Reject):  # autoretry_for has caught it
            raise cause
        self.request.update(warifu_release=True)
        return super().retry(*args, **options)  # type: ignore[misc]

    def replace(self, sig: Signature[T]) -> T:
        """A replacement with the same event would count as a duplicate, so it releases the event like a retry."""
        if sig.task == self.name and self.event_id:
            event = self._event(sig.args, sig.kwargs)
            self.request.update(warifu_release=event.id == getattr(self.request.get("warifu_event"), "id", None))
        return super().replace(sig)

    def _event(self, args: Sequence[object], kwargs: Mapping[str, object]) -> Event:
        options = type(self)  # on the instance, a function would become a method
        nesting = self.request.get("replaced_task_nesting")  # a replacement has the ID of the task that it replaces
        event_id = f"{self.request.id}/{nesting}" if nesting else str(self.request.id)
        if options.event_id:
            event_id = id_of_call(options.event_id, inspect.signature(self.run), args, kwargs)
        return Event(self.consumer or self.name, event_id, options.digests(*args, **kwargs) if options.digests else ())

    def _await_recovery(self, event: Event) -> None:
        """After an outage, another worker may be resending its completion. A claim before that would repeat the task."""
        probe: _wire.Body = {"consumer": event.consumer, "eventId": event.id, "attemptId": str(uuid.uuid4())}
        _wire.call(self.client._engine().transport, "Reconcile", probe | {"evidence": "EVIDENCE_NOT_STARTED"})
        raise WarifuError("IN_PROGRESS", "Warifu is back, and completions go first")

    def _run(self, task: Callable[[], object], ran: Future[object]) -> object:
        """Runs the task, keeps its end for Celery in `ran`, and translates that end for Warifu."""
        try:
            try:
                value = task()
            except Retryable as cause:
                self.retry(exc=cause)
            check_finished(value)
            ran.set_result(value)
        except Reject as rejection:
            ran.set_exception(RejectedError(rejection.value))
            raise
        except Exception as error:
            ran.set_exception(error)
        failure = ran.exception()
        requeued = isinstance(failure, exceptions.Reject) and getattr(failure, "requeue", False)
        if requeued or isinstance(failure, exceptions.Retry) or self.request.get("warifu_release"):
            raise Retryable
        return _IGNORED if isinstance(failure, exceptions.Ignore) else ran.result()

    def _skip(self, error: Exception, wait: Mapping[str, float]) -> NoReturn:
        """Ends a delivery that did not run the task. If a later one may, it sends the message again."""
        decided = disposition(error)
        has_backend = not isinstance(self.backend, DisabledBackend)
        if decided.action == "ACK" and has_backend and self.AsyncResult(str(self.request.id)).successful():
            raise exceptions.Ignore  # Celery has stored the result that Warifu could not
        since, count = wait.get("since", time.time()), wait.get("count", 0)
        if decided.action in ("ACK", "DEAD_LETTER") or self.request.is_eager or time.time() - since >= self.wait_max:
            raise error
        # The broker would deliver a message twice if its countdown outlasted the visibility timeout.
        visibility = (self.app.conf.broker_transport_options or {}).get("visibility_timeout", 3600)
        countdown = min(decided.delay, 2 ** min(count, 10) * random.uniform(1, 1.5), visibility / 2)
        kind = error.kind if isinstance(error, WarifuError) else "UNAVAILABLE"  # a soft time limit, for example
        log_wait = log.info if kind == "IN_PROGRESS" else log.warning
        log_wait("task %s[%s] waits %.0f s: %r", self.name, self.request.id, countdown, error)
        wait = {"since": since, "count": count + 1, "outage": kind == "UNAVAILABLE"}
        headers = self.request.as_execution_options()["headers"] or {}
        try:
            self.signature_from_request(countdown=countdown, headers=headers | {_WAIT_HEADER: wait}).apply_async()
        except Exception as cause:
            raise exceptions.Reject(cause, requeue=True) from cause
        raise exceptions.Ignore  # unlike a retry, this changes neither the task's state nor its count of retries
