"""The rules of `do_batch`. They are coroutines, so that the blocking client and the async one share them."""

import itertools
from collections.abc import Callable, Mapping, Sequence
from typing import Protocol, TypedDict, cast

from warifu import _batch
from warifu._batch import Entry, GrantedItem, Reports
from warifu._codec import Codec
from warifu._delivery import Delivery, Options, checked_options
from warifu._engine import Engine
from warifu._errors import Reject, RejectedError, Retryable, StepError, WarifuError, ungrouped
from warifu._event import Event
from warifu._flow import Task
from warifu._lease import Grant, JointRenewals
from warifu._recovery import Doubt, Recovery
from warifu._result import Result, unless_rejected
from warifu._step_report import running_step
from warifu._step_run import running_steps

RUN_MAX = 10_000
STRAGGLER_WAIT = 5  # the seconds for which granted events wait for the other claims and lookups
_WAIT_MAX = 60  # of one wait, which is then repeated

type Subscribe = Callable[[Callable[[], object]], None]
type Answers = Sequence[object] | WarifuError  # of an event's lookups


class BatchOptions(TypedDict, total=False):
    lease: float | None  # in seconds; the default is the consumer's
    codec: Codec  # the default follows the annotation of the handler's items
    recovery: Recovery | None
    outside_transaction: bool  # no rollback of the caller's open transaction can undo the effect


def delivery_options(options: BatchOptions, handler: Callable[..., object]) -> Options:
    if unknown := options.keys() - BatchOptions.__optional_keys__:
        raise TypeError(f"do_batch does not take these options: {', '.join(sorted(unknown))}")
    return checked_options(cast(Options, {**options, "codec": options.get("codec") or _batch.item_codec(handler)}), handler)


class Caller[T](Protocol):
    """What a blocking client and an async one do differently."""

    async def wait(self, subscribe: Subscribe, seconds: float) -> None:
        """Returns once any thread calls the function that `subscribe` gets, or after so many seconds."""

    async def look_up(self, doubts: Mapping[int, Doubt]) -> Mapping[int, Answers]:
        """Returns the answers that it has after about STRAGGLER_WAIT. The next call gets the other doubts again."""

    async def handle(self, items: list[GrantedItem[T]]) -> None:
        """Runs the handler."""


def waves(events: Sequence[Event]) -> list[Sequence[int]]:
    """Groups the events' indexes. Each event is in a later wave than its earlier copies and the earlier events of its key."""
    planned: list[list[int]] = []
    next_wave: dict[str | tuple[str, str] | None, int] = {}
    for index, event in enumerate(events):
        identity = event.consumer, event.id
        wave = max(next_wave.get(identity, 0), next_wave.get(event.order_key, 0))
        next_wave[identity] = wave + 1
        if event.order_key:
            next_wave[event.order_key] = wave + 1
        if wave == len(planned):
            planned.append([])
        planned[wave].append(index)
    return [part for wave in planned for part in itertools.batched(wave, RUN_MAX, strict=False)]


async def deliver[T](engine: Engine, events: Sequence[Event], caller: Caller[T], options: Options) -> list[Entry[T]]:
    entries: dict[int, Entry[T]] = {}
    blocked_keys: set[str] = set()
    inherited: dict[tuple[str, str], Exception] = {}  # the errors that an event's later copies get
    for indexes in waves(events):
        for index in indexes:
            event = events[index]
            if (error := inherited.get((event.consumer, event.id))) is not None:
                entries[index] = error
            elif event.order_key in blocked_keys:
                entries[index] = inherited[event.consumer, event.id] = _batch.blocked()
        wave = _Wave(engine, caller, options)
        entries |= await wave.deliver({index: events[index] for index in indexes if index not in entries})
        for index in indexes:
            event, entry = events[index], entries[index]
            if event.order_key and _batch.blocks(entry):
                blocked_keys.add(event.order_key)
            if index in wave.handled and isinstance(entry, Exception) and not isinstance(entry, RejectedError):
                inherited[event.consumer, event.id] = entry
    return [entries[index] for index in range(len(events))]


class _Wave[T]:
    """Delivers events that do not depend on each other. Each passes through the fields below, in their order."""

    def __init__(self, engine: Engine, caller: Caller[T], options: Options) -> None:
        self._engine, self._caller, self._options = engine, caller, options
        self._deliveries: dict[int, Delivery[T]] = {}  # those that are not closed
        self._claiming: dict[int, Task[Result[T] | Grant | Doubt]] = {}
        self._doubts: dict[int, Doubt] = {}
        self._grants: dict[int, Grant] = {}
        self._unsettled: dict[int, Result[T] | BaseException | None] = {}  # None stands for an item without a report
        self._confirming: dict[int, Task[Result[T]]] = {}
        self._entries: dict[int, Entry[T]] = {}
        self.handled: set[int] = set()  # the events that the handler has got

    async def deliver(self, events: Mapping[int, Event]) -> Mapping[int, Entry[T]]:
        try:
            await self._claim(events)
            while self._claiming or self._doubts:
                if self._doubts:
                    self._recover(await self._caller.look_up(self._doubts))
                await self._run(await self._take_grants())
            await self._wait_for(self._confirming, len(self._confirming))
            for index, task in self._confirming.items():
                self._end(index, task.error or task.result())
            return self._entries
        finally:
            self._settle()  # an interruption must not lose a report
            for delivery in self._deliveries.values():  # this abandons the unused grants
                delivery.close()

    async def _claim(self, events: Mapping[int, Event]) -> None:
        refusals = await self._require_hold(events) if self._options.get("recovery") else {}
        renewals = JointRenewals(self._engine.background)
        with self._engine.background.dispatcher.gathering("Claim"):
            for index, event in events.items():
                if event.consumer in refusals:
                    self._entries[index] = refusals[event.consumer]
                    continue
                try:
                    delivery = self._deliveries[index] = Delivery(self._engine, event, self._options, renewals)
                except WarifuError as error:
                    self._entries[index] = error
                else:
                    self._claiming[index] = delivery.start(delivery.claim())

    async def _require_hold(self, events: Mapping[int, Event]) -> Mapping[str, Exception]:
        """Asks once for each consumer's policy. Otherwise each of the concurrent claims would."""
        consumers = {event.consumer for event in events.values()}
        tasks = {consumer: self._engine.background.start(self._engine.require_hold(consumer)) for consumer in consumers}
        await self._wait_for(tasks, len(tasks))
        return {consumer: task.error for consumer, task in tasks.items() if task.error}

    def _recover(self, found: Mapping[int, Answers]) -> None:
        with self._engine.background.dispatcher.gathering("Claim"):
            for index, answers in found.items():
                delivery, doubt = self._deliveries[index], self._doubts.pop(index)
                if isinstance(answers, WarifuError):
                    self._end(index, answers)
                else:
                    self._claiming[index] = delivery.start(delivery.recover(doubt, answers))

    async def _take_grants(self) -> list[int]:
        """Waits for the claims, but not for stragglers, and returns the granted events."""
        await self._wait_for(self._claiming, min(1, len(self._claiming)))
        if running := [task for task in self._claiming.values() if not task.done]:
            await self._caller.wait(_once_done(running, len(running)), STRAGGLER_WAIT)
        granted = []
        for index in sorted(index for index, task in self._claiming.items() if task.done):
            task = self._claiming.pop(index)
            match task.error or task.result():
                case Grant() as grant:
                    self._grants[index] = grant
                    granted.append(index)
                case Doubt() as doubt:
                    self._doubts[index] = doubt
                case end:
                    self._end(index, end)
        return granted

    async def _run(self, indexes: Sequence[int]) -> None:
        """Runs the handler, and splits the items that it has failed as a whole without effect."""
        reports: Reports[T] = Reports(self._options["codec"])
        if not (indexes := self._begin(indexes)):
            return
        raised: Exception | None = None
        try:
            with running_steps.set(None), running_step.set(None):  # those of an enclosing handler
                await self._caller.handle([GrantedItem(index, self._grants[index], reports) for index in indexes])
        except Exception as error:
            raised = error
        except BaseException as interruption:
            self._unsettled.update(dict.fromkeys(indexes, interruption))
            raise
        finally:
            self._unsettled.update(reports.take())
        rest = [index for index in indexes if index not in self._unsettled]
        if isinstance(raised, Reject | Retryable) and len(indexes) > 1:
            self._take_back(rest)
            self._settle()
            await self._run(rest[: len(rest) // 2])
            await self._run(rest[len(rest) // 2 :])
        else:
            self._unsettled.update(dict.fromkeys(rest, None if raised is None else _batch.rejected_or(raised)))
            self._settle()

    def _begin(self, indexes: Sequence[int]) -> list[int]:
        """Returns the events that still have their leases."""
        begun = []
        try:
            for index in indexes:
                try:
                    begun.append(index)
                    self._deliveries[index].begin(self._grants[index])
                except WarifuError as lost:
                    self._end(begun.pop(), lost)
        except BaseException:
            self._take_back(begun)
            raise
        self.handled.update(begun)
        return begun

    def _take_back(self, indexes: Sequence[int]) -> None:
        for index in indexes:
            self._deliveries[index].take_back()

    def _settle(self) -> None:
        """Tells the server how the handler has ended each event."""
        with self._engine.background.dispatcher.gathering("Complete"):
            while self._unsettled:
                index, end = self._unsettled.popitem()
                delivery, grant = self._deliveries[index], self._grants[index]
                unknown: BaseException | None = None
                if isinstance(end, Result):
                    delivery.finish(grant, end)
                elif end is None:
                    delivery.fail(grant, unknown := _batch.unreported())
                else:
                    unknown = delivery.fail(grant, _not_of_a_step(end))
                if unknown is None:
                    self._confirming[index] = delivery.start(delivery.confirm())
                elif isinstance(unknown, Exception):  # any other leaves the call, which then has no entries
                    self._end(index, unknown)

    def _end(self, index: int, entry: Entry[T]) -> None:
        self._deliveries.pop(index).close()
        try:
            self._entries[index] = unless_rejected(entry) if isinstance(entry, Result) else entry
        except RejectedError as rejection:
            self._entries[index] = rejection

    async def _wait_for[K](self, tasks: Mapping[K, Task[object]], count: int) -> None:
        while sum(task.done for task in tasks.values()) < count:
            await self._caller.wait(_once_done(list(tasks.values()), count), _WAIT_MAX)


def _once_done(tasks: Sequence[Task[object]], count: int) -> Subscribe:
    def subscribe(wake: Callable[[], object]) -> None:
        done = itertools.count(1)

        def on_done() -> None:
            if next(done) == count:
                wake()

        for task in tasks:
            task.on_done(on_done)

    return subscribe


def _not_of_a_step(error: BaseException) -> BaseException:
    """A step's error would release the event, although the handler may have had its effects outside any step."""
    if not isinstance(ungrouped(error), StepError):
        return error
    refusal = WarifuError("INVALID", "a batch handler has no steps")
    refusal.__cause__ = error
    return refusal
