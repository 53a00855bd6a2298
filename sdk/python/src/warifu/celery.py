"""A Celery task class that runs each task once. It needs the extra `warifu[celery]`."""

import inspect
import math
import random
import time
import uuid
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextvars import ContextVar
from functools import partial, partialmethod
from typing import NoReturn

import celery
from celery import exceptions, signals
from celery.backends.base import DisabledBackend
from celery.canvas import Signature
from kombu.utils import json

from warifu import _steps, _wire
from warifu._client import Client
from warifu._engine import close_all
from warifu._errors import Reject, RejectedError, Retryable, WarifuError
from warifu._event import Digests, Event, EventId, event_reader
from warifu._lease import running
from warifu._recovery import Recovery
from warifu._result import Codec, check_finished, disposition, log
from warifu._steps import deadline

__all__ = ["WarifuTask"]

_CODEC = Codec(json.dumps, json.loads)  # keeps the types that Celery's JSON has, such as Decimal
_IGNORED = "warifu-ignored"  # the key in the result of a task that raised Ignore; its value describes a replaced task
_MAPS = ("celery.map", "celery.starmap")  # they only call their items, so their message can run again
_WAIT_HEADER = "warifu_wait"
_retrying: ContextVar[object] = ContextVar("warifu_retrying")
_worker: dict[str, float] = {}
type _Message = celery.Task[..., object] | None  # the task whose message can wait in the broker, if any

# A pool process ends with os._exit, which skips the exit handlers.
signals.worker_process_shutdown.connect(lambda **_: close_all(), weak=False)
signals.worker_init.connect(lambda sender, **_: _worker.update(time_limit=sender.time_limit), weak=False)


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

    @classmethod
    def bind(cls, app: celery.Celery) -> celery.Celery:
        """Claims around the task's final `__call__`, because an override such as Flask's calls no base class."""
        if not isinstance(inspect.getattr_static(cls, "__call__"), partialmethod):
            cls.__call__ = partialmethod(cls._deliver, cls.__call__)  # type: ignore[method-assign, assignment]
        return super().bind(app)

    def retry(self, *args: object, **options: object) -> NoReturn:
        """Releases the event when the task ends, also if no retry is left."""
        if isinstance(cause := options.get("exc"), Reject):  # autoretry_for has caught it
            raise cause
        _retrying.set(self)
        return super().retry(*args, **options)  # type: ignore[misc]

    def on_replace[T](self, sig: Signature[T]) -> object:  # type: ignore[override]  # the stubs lack its value
        self.request.update(warifu_replaced={"id": self.request.id, "root": self.request.root_id, "depth": self._depth()})
        return super().on_replace(sig)

    def _deliver(self, call: Callable[..., object], /, *args: object, **kwargs: object) -> object:
        options, request = type(self), self.request  # on the instance, a function would become a method
        direct = request.called_directly or request.get("warifu_seen")
        request.update(warifu_seen=True)
        custom = getattr(call, "__module__", "") not in ("celery.app.task", "celery.app.trace")
        task = partial(call, self, *args, **kwargs) if direct or custom else partial(self.run, *args, **kwargs)
        if self.name in _MAPS or (direct and not options.event_id):
            return task()
        task_id = f"{request.id}/{self._depth()}" if self._depth() else str(request.id)  # a replacement inherits the ID
        read = event_reader(self.run, self.consumer or self.name, options.event_id or (lambda *_, **__: task_id), options.digests)
        event = read(*args, **kwargs)
        if (outer := running.get(None)) and (outer.event.consumer, outer.event.id) == (event.consumer, event.id):
            return task()
        message = self.app.current_worker_task if direct else self
        if not message or message.request.is_eager or (direct and message.name not in _MAPS):
            return self._once(event, task, None, {})
        return self._once(event, task, message, (message.request.headers or {}).pop(_WAIT_HEADER, {}))  # a retry starts anew

    def _once(self, event: Event, task: Callable[[], object], message: _Message, wait: Mapping[str, float]) -> object:
        ran: Future[object] = Future()
        hard_limit = (self.request.timelimit or [None])[0] or self.time_limit or _worker.get("time_limit") or math.inf
        now = time.monotonic()
        token = deadline.set(now + hard_limit / 2)  # at the hard limit, Celery would drop the task or its completion
        try:
            if wait.get("outage"):  # a claim before another worker's resent completion would repeat the task
                probe: _wire.Body = {"consumer": event.consumer, "eventId": event.id, "attemptId": str(uuid.uuid4())}
                self.client._engine().run(_steps.call("Reconcile", probe | {"evidence": "EVIDENCE_NOT_STARTED"}))
                raise WarifuError("IN_PROGRESS", "Warifu is back, and completions go first")
            run = partial(self._run, task, ran, now + hard_limit * 0.8)
            value = self.client.do(event, lambda _: run(), lease=self.lease, recovery=self.recovery, codec=_CODEC).value
        except Exception as error:
            if not ran.done():
                self._skip(error, message, wait)
        finally:
            deadline.reset(token)
        if ran.done():  # even if the completion is unconfirmed: the client resends it, and a new message could repeat
            return ran.result()
        if not isinstance(value, dict) or _IGNORED not in value:
            return value
        # A task that descends from the replacement continues the event. Any other gets the replacement's result.
        if (first := value[_IGNORED]) and first["root"] == self.request.root_id and first["depth"] < self._depth():
            return self._once(Event(event.consumer, f"{event.id}/{self._depth()}", event.digests), task, message, wait)
        if not first or first["id"] == self.request.id:
            raise exceptions.Ignore
        if isinstance(self.backend, DisabledBackend) or self.ignore_result:
            raise WarifuError("NO_RESULT", "the event's task was replaced, and Celery keeps no result of the replacement")
        if not (result := self.AsyncResult(first["id"])).ready():
            self._skip(WarifuError("IN_PROGRESS", "the event's task was replaced by one that has not ended"), message, wait)
        return result.get(disable_sync_subtasks=False)

    def _depth(self) -> int:
        return int(self.request.get("replaced_task_nesting") or 0)

    def _run(self, task: Callable[[], object], ran: Future[object], confirm_by: float) -> object:
        """Runs the task, keeps its end for Celery in `ran`, and translates that end for Warifu."""
        deadline.set(math.inf)
        token = _retrying.set(None)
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
        finally:
            retried = _retrying.get() is self
            _retrying.reset(token)
            deadline.set(confirm_by)
        failure = ran.exception()
        requeued = isinstance(failure, exceptions.Reject) and getattr(failure, "requeue", False)
        if requeued or isinstance(failure, exceptions.Retry) or retried:
            raise Retryable
        return {_IGNORED: self.request.get("warifu_replaced")} if isinstance(failure, exceptions.Ignore) else ran.result()

    def _skip(self, error: Exception, message: _Message, wait: Mapping[str, float]) -> NoReturn:
        """Ends a delivery that did not run the task. If a later one may, it sends the message again."""
        if not message:
            raise error
        decided, has_backend = disposition(error), not isinstance(self.backend, DisabledBackend)
        if decided.action == "ACK" and has_backend and self.AsyncResult(str(message.request.id)).successful():
            raise exceptions.Ignore  # Celery has stored the result that Warifu could not
        since, count = wait.get("since", time.time()), wait.get("count", 0)
        if decided.action in ("ACK", "DEAD_LETTER") or time.time() - since >= self.wait_max:
            raise error
        # The broker would deliver a message twice if its countdown outlasted the visibility timeout.
        visibility = (self.app.conf.broker_transport_options or {}).get("visibility_timeout", 3600)
        countdown = min(decided.delay, 2 ** min(count, 10) * random.uniform(1, 1.5), visibility / 2)
        kind = error.kind if isinstance(error, WarifuError) else "UNAVAILABLE"  # a soft time limit, for example
        log_wait = log.info if kind == "IN_PROGRESS" else log.warning
        log_wait("task %s[%s] waits %.0f s: %r", message.name, message.request.id, countdown, error)
        wait = {"since": since, "count": count + 1, "outage": kind == "UNAVAILABLE"}
        headers = message.request.as_execution_options()["headers"] or {}
        try:
            message.signature_from_request(countdown=countdown, headers=headers | {_WAIT_HEADER: wait}).apply_async()
        except Exception as cause:
            raise exceptions.Reject(cause, requeue=True) from cause
        raise exceptions.Ignore  # unlike a retry, this changes neither the task's state nor its count of retries
