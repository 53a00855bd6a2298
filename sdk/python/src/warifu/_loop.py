"""What the deliveries of an `AsyncClient` share on one event loop."""

import asyncio
import time
from collections import deque
from contextlib import suppress

from warifu._errors import WarifuError
from warifu._steps import Task

_CLAIMS_MAX = 512  # enough to fill the batches, and few enough that one turn of the loop stays short


class LoopState:
    """Only `_finish` runs on other threads."""

    def __init__(self, loop: asyncio.AbstractEventLoop, timeout: float) -> None:
        self.deliveries = 0
        self._loop, self._timeout = loop, timeout
        self._turns_free = _CLAIMS_MAX
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._outage = False  # the last claim found no server
        self._finished: deque[asyncio.Future[None]] = deque()
        self._resume_scheduled = False

    async def take_turn(self) -> None:
        """Waits until the caller may claim. A burst waits here, where it holds no grant and costs next to nothing.

        In an outage, a caller that has already waited for `timeout` fails, because each turn could take three more.
        """
        if self._turns_free:
            self._turns_free -= 1
            return
        since, turn = time.monotonic(), self._loop.create_future()
        self._waiting.append(turn)
        try:
            await turn
        except asyncio.CancelledError:
            if not turn.cancelled():
                self.end_turn()
            raise
        if self._outage and time.monotonic() - since > self._timeout:
            self.end_turn()
            error = WarifuError("UNAVAILABLE", "the claim was not sent, because earlier ones got no answer")
            error.not_applied = True
            raise error

    def end_turn(self) -> None:
        while self._waiting:  # asyncio.Semaphore would scan all its cancelled waiters at each release
            if not (turn := self._waiting.popleft()).cancelled():
                turn.set_result(None)
                return
        self._turns_free += 1

    async def claimed[T](self, task: Task[T]) -> T:
        """Like `result`, for a claim, whose end tells whether there is an outage."""
        try:
            return await self.result(task)
        finally:
            if task.done:
                self._outage = isinstance(task.error, WarifuError) and task.error.kind == "UNAVAILABLE"

    async def result[T](self, task: Task[T]) -> T:
        if not task.done:
            future = self._loop.create_future()
            task.on_done(lambda: self._finish(future))
            await future
        return task.result()

    def _finish(self, future: asyncio.Future[None]) -> None:
        """Wakes the loop once for a whole batch, because each wake-up is a system call."""
        self._finished.append(future)
        if not self._resume_scheduled:
            self._resume_scheduled = True
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._resume)

    def _resume(self) -> None:
        self._resume_scheduled = False
        while self._finished:
            if not (future := self._finished.popleft()).cancelled():
                future.set_result(None)
