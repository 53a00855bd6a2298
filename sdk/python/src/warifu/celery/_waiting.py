"""How long a message waits, and what it remembers between its deliveries. Nothing here does I/O."""

import math
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Self

from warifu import WarifuError, disposition

HEADER = "warifu_wait"

# The seconds for which a broker lets a worker hold a message by default: Redis's visibility timeout,
# and RabbitMQ's consumer timeout.
_HOLD_LIMITS = {"redis": 3600, "amqp": 1800}
# Elsewhere the limit may belong to the queue, and a transport option applies only if kombu creates that queue.
# This is SQS's default, and less than the default lock of Service Bus. On Pub/Sub, kombu extends the deadline.
_OTHER_HOLD_LIMIT = 30
_HOLD_OPTIONS = ("visibility_timeout", "peek_lock_seconds", "ack_deadline_seconds")
_FAULT_DELAY = 60  # a fault in code needs a person to fix it


@dataclass(frozen=True)
class Wait:
    """The content of a waiting message's header."""

    since: float
    count: int = 0
    outage: bool = False  # the last delivery did not reach Warifu
    completed: bool = False  # the last delivery found the event completed

    @classmethod
    def from_header(cls, header: object, now: float) -> Self:
        """A message without a readable header has not waited yet."""
        match header:
            case {"since": int() | float() as since, "count": int() as count, **flags} if count >= 0:
                return cls(since, count, bool(flags.get("outage")), bool(flags.get("completed")))
        return cls(now)

    def after(self, error: Exception) -> Wait:
        # Another exception, such as a soft time limit, may have interrupted a call to a silent server.
        outage = not isinstance(error, WarifuError) or error.kind == "UNAVAILABLE"
        return Wait(self.since, self.count + 1, outage, isinstance(error, ResultPending))


class ResultPending(WarifuError):
    """The event is completed, but the worker that ran it may not have told Celery yet."""


def is_final(error: Exception) -> bool:
    """Reports whether every later delivery would end with the same error."""
    return disposition(error).action in ("ACK", "DEAD_LETTER")


def countdown(error: Exception, wait: Wait, hold_limit: float, jitter: float) -> float:
    """Returns the seconds until the next delivery. `jitter` is between 0 and 1."""
    longest = disposition(error).delay if isinstance(error, WarifuError) else _FAULT_DELAY
    # A worker holds the message during its countdown. Past the limit, the broker would deliver it a second time.
    return min(math.pow(2, min(wait.count, 10)) * (1 + jitter / 2), longest, hold_limit / 2)


def hold_limit(driver: str, options: Mapping[str, object]) -> float:
    """Returns the seconds for which a worker can hold a message, given kombu's driver type and transport options."""
    values = [options.get(name) for name in _HOLD_OPTIONS]
    if isinstance(attributes := options.get("sqs-creation-attributes"), Mapping):
        values.append(attributes.get("VisibilityTimeout"))
    return min(_HOLD_LIMITS.get(driver, _OTHER_HOLD_LIMIT), *map(_seconds, values))


def _seconds(value: object) -> float:
    """kombu takes a number or its text. Anything else sets no limit."""
    with suppress(ValueError):
        if (seconds := float(str(value))) > 0:
            return seconds
    return math.inf
