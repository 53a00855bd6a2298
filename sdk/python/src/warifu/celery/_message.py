"""A delivered message that can wait in its broker."""

import math
import random
import time
from dataclasses import asdict
from typing import NoReturn

import celery
from celery import exceptions

from warifu import WarifuError
from warifu.celery._core import log
from warifu.celery._waiting import HEADER, Wait, countdown, hold_limit, is_final

_REQUEUE_PAUSE = 1


class Message:
    """The current request of `task`."""

    def __init__(self, task: celery.Task[..., object], *, is_map: bool) -> None:
        self.task = task
        headers = task.request.headers or {}
        # A task's retry copies the headers, and must start a new wait. A map's later items still need the header.
        header = headers.get(HEADER) if is_map else headers.pop(HEADER, None)
        self.wait = Wait.from_header(header, time.time())

    def postpone(self, error: Exception, wait_max: float, hard_limit: float) -> NoReturn:
        """Ends a delivery that did not run its task. Only a final error or `wait_max` makes Celery drop the task."""
        try:
            gives_up = is_final(error) or time.time() - self.wait.since >= wait_max
            if not gives_up:
                self._send_again(error)
        except Exception as cause:
            self._requeue(cause, hard_limit)
        if gives_up:
            raise error
        raise exceptions.Ignore  # unlike a retry, this changes neither the task's state nor its count of retries

    def _send_again(self, error: Exception) -> None:
        request = self.task.request
        with self.task.app.connection_for_read() as connection:  # it connects only on use
            driver = connection.transport.driver_type
            limit = hold_limit(driver, connection.transport_options or {})
        seconds = countdown(error, self.wait, limit, random.random())
        headers = (request.as_execution_options()["headers"] or {}) | {HEADER: asdict(self.wait.after(error))}
        copy = self.task.signature_from_request(countdown=seconds, headers=headers)
        if driver == "sqs" and not str((request.delivery_info or {}).get("routing_key")).endswith(".fifo"):
            copy.options["DelaySeconds"] = math.ceil(seconds)  # SQS keeps it meanwhile, so no visibility timeout is too short
        copy.apply_async()

        text, values = "task %s[%s] waits %.0f s: %r", (self.task.name, request.id, seconds, error)
        if not isinstance(error, WarifuError):
            log.error(text, *values, exc_info=error)
        elif error.kind == "IN_PROGRESS":
            log.info(text, *values)
        else:
            log.warning(text, *values)

    def _requeue(self, cause: Exception, hard_limit: float) -> NoReturn:
        """Returns the message to the broker, which may deliver it again at once. The pause limits that rate."""
        try:
            log.error("task %s[%s] cannot wait, and is requeued", self.task.name, self.task.request.id, exc_info=cause)
            time.sleep(min(_REQUEUE_PAUSE, hard_limit / 4))
        finally:  # also at a soft time limit
            raise exceptions.Reject(cause, requeue=True) from cause
