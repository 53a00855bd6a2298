"""The asyncio client."""

import asyncio
import inspect
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from contextlib import AbstractAsyncContextManager, closing, suppress
from functools import wraps
from types import TracebackType
from typing import Self, Unpack, cast

from warifu import _batch_delivery
from warifu._batch import Entry, GrantedItem, checked_events
from warifu._batch_delivery import Answers, BatchOptions, Subscribe
from warifu._client import BaseClient
from warifu._codec import function_codec
from warifu._delivery import Delivery, Options, checked_options
from warifu._errors import StepError, WarifuError
from warifu._event import Digests, Event, EventId, event_reader
from warifu._lease import Grant
from warifu._loop import LoopState, Turn
from warifu._recovery import Doubt, Lookup, looking_up
from warifu._result import Result, check_finished, unless_rejected
from warifu._step_run import running_steps
from warifu._transactions import refuse_transaction_async

_LOOKUP_TIMEOUT = 60
_LOOKUPS_MAX = 32  # at once for a batch, all of whose events are in doubt after a crash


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
            return await _deliver(Delivery(engine, event, checked_options(options, handler)), handler, shared, turn)
        finally:
            shared.end_turn(turn)
            shared.deliveries -= 1
            if not shared.deliveries:
                del engine.loops[loop]

    async def do_batch[T](
        self,
        events: Iterable[Event],
        handler: Callable[[list[GrantedItem[T]]], Awaitable[None]],
        **options: Unpack[BatchOptions],
    ) -> list[Entry[T]]:
        """Like `Client.do_batch`. It cancels the handler once all leases of its items are lost.

        Cancelling this call frees the events whose handler has not started, and does not stop the reported completions.
        """
        listed, checked = checked_events(events, handler), _batch_delivery.delivery_options(options, handler)
        try:
            if not options.get("outside_transaction"):
                await refuse_transaction_async()
            engine = self._engine()
        except WarifuError as refusal:
            return [refusal for _ in listed]
        async with _BatchCaller(handler) as caller:
            return await _batch_delivery.deliver(engine, listed, caller, checked)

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


class _BatchCaller[T]:
    def __init__(self, handler: Callable[[list[GrantedItem[T]]], object]) -> None:
        self._handler = handler
        self._lookups: dict[int, asyncio.Task[Answers]] = {}
        self._lookup_slots = asyncio.Semaphore(_LOOKUPS_MAX)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        for task in self._lookups.values():
            task.cancel()
        if self._lookups:
            await asyncio.wait(self._lookups.values())

    async def wait(self, subscribe: Subscribe, seconds: float) -> None:
        loop, called = asyncio.get_running_loop(), asyncio.Event()

        def wake() -> None:
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(called.set)

        subscribe(wake)
        with suppress(TimeoutError):
            await asyncio.wait_for(called.wait(), seconds)

    async def look_up(self, doubts: Mapping[int, Doubt]) -> Mapping[int, Answers]:
        for index, doubt in doubts.items():
            if index not in self._lookups:
                self._lookups[index] = asyncio.create_task(self._answers(doubt))
        await asyncio.wait(self._lookups.values(), timeout=_batch_delivery.STRAGGLER_WAIT)
        return {index: self._lookups.pop(index).result() for index in doubts if self._lookups[index].done()}

    async def _answers(self, doubt: Doubt) -> Answers:
        async with self._lookup_slots:
            try:
                return [await _look_up(lookup) for lookup in doubt.lookups]
            except WarifuError as error:
                return error

    async def handle(self, items: list[GrantedItem[T]]) -> None:
        async with _LeaseWatch(*(item.grant for item in items)):
            value = self._handler(items)  # a plain function has already had its effect
            check_finished(await value if inspect.isawaitable(value) else value)


async def _look_up(lookup: Lookup) -> object:
    with looking_up(lookup.step):
        found = await asyncio.to_thread(lookup.call)
        return await asyncio.wait_for(found, _LOOKUP_TIMEOUT) if isinstance(found, Awaitable) else found


class _LeaseWatch:
    """Cancels the block once the leases of all the grants are lost, and then raises LEASE_LOST.

    If a step was waiting for the server, it raises the error that a blocking step would, so that a release can follow.
    """

    def __init__(self, *grants: Grant) -> None:
        self._grants, self._limit = grants, asyncio.timeout(None)
        self._steps = running_steps.get()
        self._interrupted: list[str] = []

    async def __aenter__(self) -> None:
        await self._limit.__aenter__()
        self._timer = asyncio.get_running_loop().call_later(min(self._remaining(), 1), self._check)

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._timer.cancel()
        try:
            await self._limit.__aexit__(kind, error, trace)
        except TimeoutError:
            if self._interrupted:
                name = self._interrupted[0]
                raise StepError("UNAVAILABLE", f"the lease has ended while step {name!r} waited for the server", name) from error
            self._grants[0].check()
            raise

    def _remaining(self) -> float:
        return max(grant.remaining for grant in self._grants)

    def _check(self) -> None:
        loop, remaining = asyncio.get_running_loop(), self._remaining()
        if remaining:  # a renewal can also learn of a loss before the lease's end
            self._timer = loop.call_later(min(remaining, 1), self._check)
        else:
            self._interrupted = self._steps.waiting.copy() if self._steps else []
            self._limit.reschedule(loop.time())
