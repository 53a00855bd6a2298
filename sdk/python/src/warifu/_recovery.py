"""The lookups with which a caller resolves an event in doubt."""

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial

from warifu import _step_values
from warifu._errors import WarifuError
from warifu._event import Event
from warifu._step_report import RESULT_BYTES_MAX, KeyParts, StepReport, has_effects, is_name, open_steps, read_steps, running_step
from warifu._wire import Body, Message


@dataclass(frozen=True)
class Found:
    """A lookup's answer if the effect happened. Duplicates get `value`, or a step returns it."""

    value: object = None


@dataclass(frozen=True)
class Recovery:
    """Resolves an event or a held step in doubt. `lookup` runs once `delay` seconds have passed since the lease expired.

    It returns `Found` if any attempt had the effect, returns None if none did, and raises if it cannot tell.
    """

    delay: float
    lookup: Callable[[Event], Found | Awaitable[Found | None] | None]


@dataclass(frozen=True)
class Lookup:
    call: Callable[[], object]
    step: KeyParts | None = None  # None for the event's own


@dataclass(frozen=True)
class Doubt:
    """A claim's end if its lookups are due."""

    lookups: Sequence[Lookup]
    fence: str
    open_steps: Sequence[str]  # one for each lookup, or none if the lookup is the event's own
    has_steps: bool


def is_step_recovery(given: object) -> bool:
    return isinstance(given, Mapping) and all(is_name(name) and isinstance(one, Recovery) for name, one in given.items())


def doubt_of(event: Event, answer: Message, own: Recovery | None, by_step: Mapping[str, Recovery]) -> Doubt | None:
    """Returns None unless these lookups can resolve the claim's doubt. Raises IN_PROGRESS until they are due."""
    doubt, steps = answer.child("doubt"), read_steps(answer)
    names, consumer = open_steps(steps), answer.get("recordConsumer", "") or event.consumer
    needed: list[tuple[Recovery, KeyParts | None]]
    if names and by_step.keys() >= set(names):
        needed = [(by_step[name], (consumer, event.id, name)) for name in names]
    elif own and not names:
        needed = [(own, None)]
    else:
        return None
    if (left := max(recovery.delay for recovery, _ in needed) - doubt.seconds("age")) > 0:
        raise WarifuError("IN_PROGRESS", "an earlier attempt's effect may still appear", retry_after=left)
    lookups = [Lookup(partial(recovery.lookup, event), step) for recovery, step in needed]
    return Doubt(lookups, doubt.get("fence", ""), names, has_effects(steps))


def checked(answer: object) -> Found | None:
    if answer is not None and not isinstance(answer, Found):
        raise WarifuError("IN_DOUBT", f"the lookup must return Found or None, not {type(answer).__name__}")
    return answer


def recovered_steps(names: Sequence[str], answers: Sequence[object]) -> list[Body]:
    reports, room = [], RESULT_BYTES_MAX
    for name, found in zip(names, map(checked, answers), strict=True):
        with looking_up(None):
            report = _step_values.looked_up(name, found.value).within(room) if found else StepReport(name, "NO_EFFECT")
        room -= len(report.result)
        reports.append(report.message())
    return reports


@contextmanager
def looking_up(step: KeyParts | None) -> Iterator[None]:
    """A lookup that fails leaves the event in doubt."""
    token = running_step.set(step)
    try:
        yield
    except Exception as cause:
        raise WarifuError("IN_DOUBT", f"the lookup failed: {cause!r}") from cause
    finally:
        running_step.reset(token)
