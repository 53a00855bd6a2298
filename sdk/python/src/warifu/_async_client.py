"""The asyncio client."""

import asyncio
import inspect
import time
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, closing
from functools import wraps
from types import TracebackType
from typing import Unpack, cast

from warifu._client import BaseClient, unless_rejected
from warifu._codec import function_codec
from warifu._delivery import Delivery, Options
from warifu._errors import StepError
from warifu._event import Digests, Event, EventId, event_reader
from warifu._lease import Grant
from warifu._loop import LoopState, Turn
from warifu._recovery import Doubt, Lookup, looking_up
from warifu._result import Result
from warifu._step_run import running_steps
from warifu._transactions import refuse_transaction_async

_LOOKUP_TIMEOUT = 60


class AsyncClient(BaseClient, AbstractAsyncContextManager["AsyncClient"]):
    """`Client` for asyncio. Requests and renewals run on threads, so a blocked event loop costs no lease."""

    async def do[T](self, event: Event, handler: Callable[[Grant], Awaitable[T]], **options: Unpack[Options]) -> Result[T]:
        """Like `Client.do`. It cancels a handler whose lease is lost, and then raises LEASE_LOST.

        Cancelling this call releases a grant whose handler has not started, and does not stop a completion.
        """
        engine, loop = self._engine(), asyncio.get_running_loop()
        shared = engine.loops.get(loop) or engine.loops.setdefault(loop, LoopState(loop, engine.timeout))
        turn, arrived = shared.next_turn(), time.monotonic()
        shared.deliveries += 1
        try:
            await turn  # a whole burst gets here in one pass of the loop, so all other work comes later
            shared.check_outage(arrived)
            if not options.get("outside_transaction"):
                await refuse_transaction_async()
            return await _deliver(Delivery(engine, event, handler, options), handler, shared, turn)
        finally:
            shared.end_turn(turn)
            shared.deliveries -= 1
            if not shared.deliveries:
                del engine.loops[loop]

    def once[**P, T](
        self, consumer: str, *, event_id: EventId, digests: Digests | None = None, **options: Unpack[Options]
    ) -> Callable[[Callable[P, Awaitable[T]]], Callable[P, Coroutine[object, object, T]]]:
        """Like `Client.once`, for an async function."""

        def decorate(function: Callable[P, Awaitable[T]]) -> Callable[P, Coroutine[object, object, T]]:
            event_of = event_reader(function, consumer, event_id, digests)
            typed: Options = {**options, "codec": options.get("codec") or function_codec(function)}

            @wraps(function)
            async def call(*args: P.args, **kwargs: P.kwargs) -> T:
                result = await self.do(event_of(*args, **kwargs), lambda _: function(*args, **kwargs), **typed)
                return result.value

            return call

        return decorate

    async def close(self) -> None:
        """Like `Client.close`."""
        await asyncio.to_thread(self._close)

    async def __aexit__(self, *_: object) -> None:
        await self.close()


async def _deliver[T](
    delivery: Delivery[T], handler: Callable[[Grant], Awaitable[T]], shared: LoopState, turn: Turn
) -> Result[T]:
    with closing(delivery):
        stage = await shared.claimed(delivery.start(delivery.claim()))
        shared.end_turn(turn)  # a lookup or handler may be slow, or deliver another event
        if isinstance(stage, Doubt):
            answers = [await _look_up(lookup) for lookup in stage.lookups]
            stage = await shared.result(delivery.start(delivery.recover(stage, answers)))
        if isinstance(stage, Grant):
            with delivery.handling(stage) as finish:
                async with _LeaseWatch(stage):
                    value = handler(stage)  # a plain function has already had its effect
                    finish(await value if inspect.isawaitable(value) else cast(T, value))
            stage = await shared.result(delivery.start(delivery.confirm()))
        return unless_rejected(stage)


async def _look_up(lookup: Lookup) -> object:
    with looking_up(lookup.step):
        found = await asyncio.to_thread(lookup.call)
        return await asyncio.wait_for(found, _LOOKUP_TIMEOUT) if isinstance(found, Awaitable) else found


class _LeaseWatch:
    """Cancels the block once the grant's lease is lost, and then raises LEASE_LOST.

    If a step was waiting for the server, it raises the error that a blocking step would, so that a release can follow.
    """

    def __init__(self, grant: Grant) -> None:
        self._grant, self._limit = grant, asyncio.timeout(None)
        self._steps = running_steps.get()
        self._interrupted: list[str] = []

    async def __aenter__(self) -> None:
        await self._limit.__aenter__()
        self._timer = asyncio.get_running_loop().call_later(min(self._grant.remaining, 1), self._check)

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._timer.cancel()
        try:
            await self._limit.__aexit__(kind, error, trace)
        except TimeoutError:
            if self._interrupted:
                name = self._interrupted[0]
                raise StepError("UNAVAILABLE", f"the lease has ended while step {name!r} waited for the server", name) from error
            self._grant.check()
            raise

    def _check(self) -> None:
        loop, remaining = asyncio.get_running_loop(), self._grant.remaining
        if remaining:  # a renewal can also learn of a loss before the lease's end
            self._timer = loop.call_later(min(remaining, 1), self._check)
        else:
            self._interrupted = self._steps.waiting.copy() if self._steps else []
            self._limit.reschedule(loop.time())
