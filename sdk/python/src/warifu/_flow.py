"""Runs flows: generators that yield each call and pause that they need, and do no I/O themselves.

The same flow thus runs on a caller's thread, or in the background, where its calls are merged into batches.
"""

import math
import random
import time
from collections.abc import Callable, Coroutine, Generator
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass
from typing import cast

from warifu import _calls, _threads
from warifu._calls import Call, Transport
from warifu._dispatcher import Dispatcher
from warifu._errors import WarifuError
from warifu._result import log
from warifu._scheduler import Scheduler
from warifu._wire import Body, Message

_TRIES_MAX = 3

deadline = ContextVar("warifu_deadline", default=math.inf)  # of a blocking caller's waits, on the monotonic clock


@dataclass(frozen=True)
class Pause:
    seconds: float


type Flow[T] = Generator[Call | Pause, None, T]


def call(method: str, request: Body) -> Flow[Message]:
    yield (one := Call(method, request))
    return one.answer()


def retry_delay(error: WarifuError, tries: int) -> float | None:
    """Returns the seconds before the next try of a call that precedes an effect, or None if it has failed."""
    if error.kind not in ("UNAVAILABLE", "OVERLOADED", "INTERNAL") or error.retry_after > 2 or tries >= _TRIES_MAX:
        return None
    return max(error.retry_after, 0.05 * 2.0**tries) * random.uniform(1, 1.5)


def run_here[T](flow: Flow[T], transport: Transport) -> T:
    while True:
        try:
            need = next(flow)
        except StopIteration as end:
            return cast(T, end.value)
        if isinstance(need, Pause):
            time.sleep(max(min(need.seconds, deadline.get() - time.monotonic()), 0))
        else:
            _calls.exchange(transport, [need])


def run_without_loop[T](rules: Coroutine[object, None, T]) -> T:
    """Runs rules that a blocking caller shares with an async one. They never suspend, because nothing that they await does."""
    try:
        rules.send(None)
    except StopIteration as stop:
        return cast(T, stop.value)
    raise AssertionError("a blocking call was suspended")


class Task[T]:
    """A flow that runs in the background to its end, even if nobody waits for it any more."""

    def __init__(self, flow: Flow[T], dispatcher: Dispatcher, scheduler: Scheduler) -> None:
        self._flow, self._dispatcher, self._scheduler = flow, dispatcher, scheduler
        self._callbacks: list[Callable[[], object]] = []
        self._value: T | None = None
        self.error: Exception | None = None
        self.done = False
        self._advance()

    def result(self) -> T:
        if self.error:
            raise self.error
        return cast(T, self._value)

    def wait(self) -> T:
        while not self.done:
            if (left := deadline.get() - time.monotonic()) <= 0:
                raise WarifuError("UNAVAILABLE", "no time is left to wait for the server")
            _threads.wait(self.on_done, min(left, 60))
        return self.result()

    def on_done(self, callback: Callable[[], object]) -> None:
        """The callback runs once, on any thread, and must not block."""
        self._callbacks.append(callback)
        if self.done:
            self._run_callbacks()

    def _advance(self) -> None:
        try:
            need = next(self._flow)
            if isinstance(need, Pause):
                return self._scheduler.add(self._advance, need.seconds)
            return self._dispatcher.submit(need, self._advance)
        except StopIteration as end:
            self._value = end.value
        except Exception as error:
            self.error = error
        self.done = True
        self._run_callbacks()

    def _run_callbacks(self) -> None:
        """Two threads can be here at once. `pop` gives each callback to only one."""
        with suppress(IndexError):
            while self._callbacks:
                callback = self._callbacks.pop()
                try:
                    callback()
                except Exception:
                    log.exception("a background job failed")


class Background:
    """The threads of a client. They start when needed, and end when idle."""

    def __init__(self, transport: Transport, timeout: float) -> None:
        self.scheduler = Scheduler()
        self.dispatcher = Dispatcher(transport, self.scheduler, timeout)

    def start[T](self, flow: Flow[T]) -> Task[T]:
        return Task(flow, self.dispatcher, self.scheduler)
