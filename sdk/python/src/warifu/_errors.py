"""The exceptions of a failed call, and those with which a handler ends its event."""

from typing import Literal

ErrorKind = Literal[
    "IN_PROGRESS", "IN_DOUBT", "MISMATCH", "TOO_OLD",  # decisions
    "REJECTED", "NO_RESULT", "RELEASED", "HANDLER_FAILED", "LEASE_LOST", "STALE", "RESULT_CONFLICT",  # ends of a run
    "UNAVAILABLE", "OVERLOADED", "QUOTA_EXCEEDED", "UNAUTHENTICATED", "PERMISSION_DENIED", "INVALID",  # failed calls
    "UNKNOWN_CONSUMER", "ATTEMPT_ENDED", "REPLY", "INTERNAL", "CLOSED", "IN_TRANSACTION",
    "BLOCKED", "UNREPORTED",  # only in a batch
]  # fmt: skip

_NEEDS_CORRECTION = ("INVALID", "NO_RESULT")  # of a step's code or result. The message is not at fault.
_CORRECTION_DELAY = 60


class WarifuError(Exception):
    """A delivery that has no value. Match on `kind`, or pass the error to `disposition`."""

    reason = ""  # the server's reason without its prefix, such as "INVALID_FIELD"
    field = ""  # the invalid field, or the exceeded quota
    not_applied = False  # the failed request is known to have changed nothing
    step = ""  # the name of the step that has failed or is open
    applied = False  # the handler finished, but Warifu has not confirmed its outcome

    def __init__(self, kind: ErrorKind, message: str = "", *, retry_after: float = 0) -> None:
        super().__init__(kind, message)  # pickle and Celery rebuild an exception from its arguments
        self.kind, self.message = kind, message
        self.retry_after = retry_after  # the seconds to wait before another delivery, or 0 if the server named none
        self.accepted = kind in ("REJECTED", "NO_RESULT")  # the event is completed, and needs no further delivery

    def __str__(self) -> str:
        return f"{self.kind}: {self.message}"


class RejectedError(WarifuError):
    """This or an earlier delivery raised `Reject`. `value` is its argument, or None if that was not stored."""

    def __init__(self, value: object = None) -> None:
        super().__init__("REJECTED", "the event was permanently rejected")
        self.args = (value,)
        self.value = value


class StepError(WarifuError):
    """A step's own failure, as opposed to its function's. Pass it on: the client knows what it means for the event."""

    def __init__(self, kind: ErrorKind, message: str = "", step: str = "") -> None:
        super().__init__(kind, message, retry_after=_CORRECTION_DELAY if kind in _NEEDS_CORRECTION else 0)
        self.step, self.accepted = step, False


class Reject(Exception):
    """Raise it in a handler to refuse the event for good. Every delivery then gets a `RejectedError`."""

    def __init__(self, value: object = None) -> None:
        super().__init__(value)
        self.value = value


class Retryable(Exception):
    """Raise it in a handler that has had no effect. The next delivery runs at once."""


def handler_failure(cause: Exception, *, released: bool) -> WarifuError:
    """Wraps a handler's error, so that the outcome of a nested call or a step cannot pass for that of the event."""
    if isinstance(cause, StepError) and cause.kind not in _NEEDS_CORRECTION:
        error = WarifuError(cause.kind, cause.message)
    elif released:
        error = WarifuError("RELEASED", f"the handler had no effect: {cause!r}")
    elif isinstance(cause, Retryable):
        error = WarifuError("HANDLER_FAILED", f"the handler raised {cause!r}, but the outcome of a step is unknown")
    else:
        error = WarifuError("HANDLER_FAILED", f"a call inside the handler failed: {cause}")
    if isinstance(cause, StepError):
        error.step, error.retry_after = cause.step, cause.retry_after
    error.__cause__ = cause
    return error


def ungrouped(error: BaseException) -> BaseException:
    """A group of nothing but steps' own failures, as a TaskGroup raises it, means the same as its first."""
    if isinstance(error, BaseExceptionGroup) and error.split(StepError)[1] is None:
        return ungrouped(error.exceptions[0])
    return error


def open_step_error(name: str) -> WarifuError:
    error = WarifuError("IN_DOUBT", f"the outcome of step {name!r} is unknown")
    error.reason, error.step = "STEP_OPEN", name
    return error
