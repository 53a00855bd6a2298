"""What the deliveries of an `AsyncClient` share on one event loop."""

import asyncio
import time
from collections import deque
from contextlib import suppress

from warifu._errors import WarifuError
from warifu._flow import Task

_CLAIMS_MAX = 256  # enough to fill the batches, and few enough that one pass of the loop stays short

type Turn = asyncio.Future[None]


class LoopState:
    """Only `_finish` runs on other threads."""

    def __init__(self, loop: asyncio.AbstractEventLoop, timeout: float) -> None:
        self.deliveries = 0
        self._loop, self._timeout = loop, timeout
        self._claiming: set[Turn] = set()
        self._waiting: deque[Turn] = deque()
        self._outage = False  # the last claim found no server
        self._finished: deque[asyncio.Future[None]] = deque()
        self._resume_scheduled = False

    def next_turn(self) -> Turn:
        """Returns a future that is done once the caller may claim. A burst waits for these, and holds no grant meanwhile."""
        turn: Turn = asyncio.Future(loop=self._loop)
        if len(self._claiming) < _CLAIMS_MAX:
            self._begin(turn)
        else:
            self._waiting.append(turn)
        return turn

    def end_turn(self, turn: Turn) -> None:
        """It accepts a turn that has not begun, or has already ended."""
        turn.cancel()
        self._claiming.discard(turn)
        while self._waiting and len(self._claiming) < _CLAIMS_MAX:
            if not (following := self._waiting.popleft()).cancelled():
                self._begin(following)

    def _begin(self, turn: Turn) -> None:
        self._claiming.add(turn)
        turn.set_result(None)

    def check_outage(self, arrived: float) -> None:
        """In an outage, a caller that has waited for a whole timeout fails, because each turn could take three more."""
        if self._outage and time.monotonic() - arrived > self._timeout:
            error = WarifuError("UNAVAILABLE", "the claim was not sent, because earlier ones got no answer; check the server")
            error.not_applied = True
            raise error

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
