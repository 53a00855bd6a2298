"""Runs one of a handler's effects as a step."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing, contextmanager
from typing import TypedDict, Unpack, cast

from warifu import _step_values
from warifu._backlog import Report
from warifu._errors import Reject, Retryable, StepError, WarifuError
from warifu._flow import Flow
from warifu._loop import LoopState
from warifu._result import check_finished
from warifu._step_report import running_step
from warifu._step_run import StepRun, running_steps
from warifu._transactions import refuse_transaction, refuse_transaction_async


class StepOptions(TypedDict, total=False):
    hold: bool  # save the start first, so that an unknown outcome puts the event in doubt
    returns: object  # the value's type; the default is the function's return annotation
    outside_transaction: bool  # no rollback of the handler's open transaction can undo the effect


def step[T](name: str, function: Callable[[], T], /, **options: Unpack[StepOptions]) -> T:
    """Calls the function and saves its value as JSON. If an earlier attempt has finished the step, returns that value instead.

    The function's exception passes through. `Retryable` and `Reject` say that it had no effect. After any other, its
    outcome is unknown. The step's own failures raise `StepError`, which the handler should pass on.
    """
    if inspect.iscoroutinefunction(function):
        raise StepError("INVALID", "the function is async; await async_step", name)
    call: _Call[T] = _Call(name, function, options)
    if call.must_be_outside_transaction:
        with _as_step_error(name):
            refuse_transaction()
    run = call.run.engine.run
    with closing(call):
        if run(call.begin()):
            with call.running() as finish:
                finish(function())
            run(call.confirm())
        return call.value()


async def async_step[T](name: str, function: Callable[[], Awaitable[T]], /, **options: Unpack[StepOptions]) -> T:
    """Like `step`, for an async function. Cancelling it does not stop the save of a result."""
    call: _Call[T] = _Call(name, function, options)
    if call.must_be_outside_transaction:
        with _as_step_error(name):
            await refuse_transaction_async()
    engine, loop = call.run.engine, asyncio.get_running_loop()
    shared = engine.loops.get(loop) or LoopState(loop, engine.timeout)  # a blocking handler may run its own loop

    async def run[R](flow: Flow[R]) -> R:
        call.run.waiting.append(name)
        try:
            return await shared.result(engine.background.start(flow))
        finally:
            call.run.waiting.remove(name)

    with closing(call):
        if await run(call.begin()):
            with call.running() as finish:
                value = function()
                finish(await value if inspect.isawaitable(value) else value)
            await run(call.confirm())
        return call.value()


class _Call[T]:
    """One call of a step. Run `begin`, and then `running` and `confirm` if it returns True. Always call `close`."""

    def __init__(self, name: str, function: Callable[[], object], options: StepOptions) -> None:
        if unknown := options.keys() - StepOptions.__optional_keys__:
            raise TypeError(f"unknown options: {', '.join(sorted(unknown))}")
        if not callable(function):
            raise TypeError(f"pass step {name!r} a function, and not the result of calling it")
        if not (run := running_steps.get()):
            raise StepError("INVALID", "a step needs a handler; start a thread or greenlet with copy_context().run", name)
        try:
            self._build = _step_values.builder_for(function, options.get("returns", ...))
        except TypeError as cause:
            raise StepError("INVALID", f"a result of step {name!r} cannot be stored: {cause}", name) from cause
        self.run: StepRun = run
        self.must_be_outside_transaction = not (run.outside_transaction or options.get("outside_transaction"))
        self._name, self._hold = name, options.get("hold", False)
        self._admitted = False
        self._report: Report | None = None
        self._value: object = None
        self._error: Exception | None = None

    def begin(self) -> Flow[bool]:
        """Returns whether the function must run."""
        self.run.admit(self._name)
        self._admitted = True
        if earlier := (yield from self.run.begin(self._name, hold=self._hold)):
            self._value = _step_values.replayed(earlier, self._build)
        return earlier is None

    @contextmanager
    def running(self) -> Iterator[Callable[[object], None]]:
        """Surrounds the function, and yields the function that takes its value."""
        self.run.enter(self._name, hold=self._hold)
        token = running_step.set((self.run.record_consumer, self.run.grant.event.id, self._name))
        try:
            yield self._finish
        except (Retryable, Reject) as error:
            self._error, self._report = error, self.run.fail(self._name)
        finally:
            running_step.reset(token)

    def confirm(self) -> Flow[None]:
        return self.run.confirm(self._report)

    def value(self) -> T:
        if self._error:
            raise self._error
        return cast(T, self._value)

    def close(self) -> None:
        if self._admitted:  # otherwise the name may belong to another call
            self.run.withdraw(self._name)

    def _finish(self, value: object) -> None:
        check_finished(value)
        report, self._value, self._error = _step_values.finished(self._name, value, self._build)
        self._report = self.run.finish(report)


@contextmanager
def _as_step_error(name: str) -> Iterator[None]:
    try:
        yield
    except WarifuError as error:
        raise StepError(error.kind, error.message, name) from None
