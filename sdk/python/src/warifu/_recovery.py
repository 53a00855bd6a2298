"""The lookup with which a caller resolves an event in doubt."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from warifu._errors import WarifuError
from warifu._event import Event


@dataclass(frozen=True)
class Found:
    """A lookup's answer if the effect happened. Duplicates get `value`."""

    value: object = None


@dataclass(frozen=True)
class Recovery:
    """Resolves an event in doubt. `lookup` runs once `delay` seconds have passed since the lease expired.

    It returns `Found` if any attempt had the effect, returns None if none did, and raises if it cannot tell.
    """

    delay: float
    lookup: Callable[[Event], Found | Awaitable[Found | None] | None]


@dataclass(frozen=True)
class Doubt:
    """A claim's end if the lookup is due."""

    look_up: Callable[[], object]
    fence: str


@contextmanager
def looking_up() -> Iterator[None]:
    """A lookup that fails leaves the event in doubt."""
    try:
        yield
    except Exception as cause:
        raise WarifuError("IN_DOUBT", f"the lookup failed: {cause!r}") from cause
