"""The blocking client, and what it shares with the asyncio client."""

import inspect
import os
import ssl
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager, closing
from functools import wraps
from pathlib import Path
from typing import ClassVar, Unpack

from warifu import _batch_delivery, _threads
from warifu._batch import Entry, GrantedItem, checked_events
from warifu._batch_delivery import Answers, BatchOptions, Subscribe
from warifu._codec import function_codec
from warifu._delivery import Delivery, Options, checked_options
from warifu._engine import Engine
from warifu._errors import WarifuError
from warifu._event import Digests, Event, EventId, event_reader
from warifu._flow import run_without_loop
from warifu._http import HttpTransport
from warifu._lease import Grant
from warifu._recovery import Doubt, Lookup, looking_up
from warifu._result import Result, check_finished, unless_rejected
from warifu._transactions import refuse_transaction


class BaseClient:
    substitute: ClassVar[Engine | None] = None  # the test double's engine, which every client uses while it is set

    def __init__(
        self, url: str | None = None, *, api_key: str | Path | None = None, timeout: float = 5, tls: ssl.SSLContext | None = None
    ) -> None:
        """The defaults are WARIFU_URL, and WARIFU_API_KEY or else WARIFU_API_KEY_FILE. A `Path` names a key file.

        The client reads them at its first call in each process, so a module can create it at import.
        """
        if not timeout > 0:
            raise ValueError("timeout must be a positive number of seconds for each request")
        self._connect: Callable[[], Engine] = lambda: Engine(HttpTransport(url, api_key, timeout, tls), timeout)
        self._engines: dict[int, Engine] = {}

    def _engine(self) -> Engine:
        # The process ID also reveals a fork that ran no Python hook, as uWSGI's does.
        return self.substitute or self._engines.get(os.getpid()) or self._engines.setdefault(os.getpid(), self._connect())

    def _close(self) -> None:
        if engine := self._engines.get(os.getpid()):
            engine.close()


class Client(BaseClient, AbstractContextManager["Client"]):
    """Deduplicates events. Share one client among your threads. It keeps working in a forked child."""

    def do[T](self, event: Event, handler: Callable[[Grant], T], **options: Unpack[Options]) -> Result[T]:
        """Runs the handler unless the event is completed, and stores its value for duplicates.

        The client renews the lease meanwhile. A handler can raise `Reject` or `Retryable`. After any other
        exception the outcome is unknown, so the lease is left to expire, and the consumer's policy decides.
        Pass the result or the exception to `disposition`.
        """
        if not options.get("outside_transaction"):
            refuse_transaction()
        delivery: Delivery[T] = Delivery(self._engine(), event, checked_options(options, handler))
        with closing(delivery):
            stage = delivery.run(delivery.claim())
            if isinstance(stage, Doubt):
                answers = [_look_up(lookup) for lookup in stage.lookups]
                stage = delivery.run(delivery.recover(stage, answers))
            if isinstance(stage, Grant):
                with delivery.handling(stage) as finish:
                    finish(handler(stage))
                stage = delivery.run(delivery.confirm())
            return unless_rejected(stage)

    def do_batch[T](
        self, events: Iterable[Event], handler: Callable[[list[GrantedItem[T]]], None], **options: Unpack[BatchOptions]
    ) -> list[Entry[T]]:
        """Claims the events together, and gives the handler an item for each granted one. It must complete or fail each.

        Returns what `do` would have returned or raised for each event, in order. Pass each entry to `disposition`.
        The handler can run several times: for later events of an order key, and for each half after `Retryable` or `Reject`.
        """
        if inspect.iscoroutinefunction(handler):
            raise TypeError("the handler is async; use AsyncClient")
        listed, checked = checked_events(events, handler), _batch_delivery.delivery_options(options, handler)
        try:
            if not options.get("outside_transaction"):
                refuse_transaction()
            engine = self._engine()
        except WarifuError as refusal:
            return [refusal for _ in listed]
        return run_without_loop(_batch_delivery.deliver(engine, listed, _BatchCaller(handler), checked))

    def once[**P, T](
        self, consumer: str, *, event_id: EventId, digests: Digests | None = None, **options: Unpack[Options]
    ) -> Callable[[Callable[P, T]], Callable[P, T]]:
        """Decorates a function so that it runs once for each event ID, and returns the stored value after that.

        `event_id` names a parameter, or is a function of the arguments, as `digests` is.
        """

        def decorate(function: Callable[P, T]) -> Callable[P, T]:
            if inspect.iscoroutinefunction(function):
                raise TypeError("decorate an async function with AsyncClient.once")
            event_of = event_reader(function, consumer, event_id, digests)
            typed: Options = {**options, "codec": options.get("codec") or function_codec(function)}

            @wraps(function)
            def call(*args: P.args, **kwargs: P.kwargs) -> T:
                return self.do(event_of(*args, **kwargs), lambda _: function(*args, **kwargs), **typed).value

            return call

        return decorate

    def close(self) -> None:
        """Waits up to `timeout` for running deliveries, and as long again to send what the server must learn.

        It resends a completion until its lease ends. It also runs when the interpreter exits, but not in `os._exit`.
        """
        self._close()

    def __exit__(self, *_: object) -> None:
        self.close()


class _BatchCaller[T]:
    """Does all its work on the caller's thread, and never suspends."""

    def __init__(self, handler: Callable[[list[GrantedItem[T]]], object]) -> None:
        self._handler = handler

    async def wait(self, subscribe: Subscribe, seconds: float) -> None:
        _threads.wait(subscribe, seconds)

    async def look_up(self, doubts: Mapping[int, Doubt]) -> Mapping[int, Answers]:
        found: dict[int, Answers] = {}
        until = time.monotonic() + _batch_delivery.STRAGGLER_WAIT
        for index, doubt in doubts.items():
            try:
                found[index] = [_look_up(lookup) for lookup in doubt.lookups]
            except WarifuError as error:
                found[index] = error
            if time.monotonic() >= until:
                break
        return found

    async def handle(self, items: list[GrantedItem[T]]) -> None:
        check_finished(self._handler(items))


def _look_up(lookup: Lookup) -> object:
    with looking_up(lookup.step):
        return lookup.call()
