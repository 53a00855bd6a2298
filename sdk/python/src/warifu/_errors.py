"""The exceptions of a failed call, and those with which a handler ends its event."""

from typing import Literal

ErrorKind = Literal[
    "IN_PROGRESS", "IN_DOUBT", "MISMATCH", "TOO_OLD",  # decisions
    "REJECTED", "NO_RESULT", "RELEASED", "HANDLER_FAILED", "LEASE_LOST", "STALE", "RESULT_CONFLICT",  # ends of a run
    "UNAVAILABLE", "OVERLOADED", "QUOTA_EXCEEDED", "UNAUTHENTICATED", "PERMISSION_DENIED", "INVALID",  # failed calls
    "UNKNOWN_CONSUMER", "ATTEMPT_ENDED", "REPLY", "INTERNAL", "CLOSED", "IN_TRANSACTION",
]  # fmt: skip


class WarifuError(Exception):
    """A delivery that has no value. Match on `kind`, or pass the error to `disposition`."""

    reason = ""  # the server's reason without its prefix, such as "INVALID_FIELD"
    field = ""  # the invalid field, or the exceeded quota
    not_applied = False  # the failed request is known to have changed nothing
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


class Reject(Exception):
    """Raise it in a handler to refuse the event for good. Every delivery then gets a `RejectedError`."""

    def __init__(self, value: object = None) -> None:
        super().__init__(value)
        self.value = value


class Retryable(Exception):
    """Raise it in a handler that has had no effect. The next delivery runs at once."""


def handler_failure(cause: Exception) -> WarifuError:
    """Wraps a handler's error, so that the outcome of a nested call cannot pass for that of the outer event."""
    if isinstance(cause, Retryable):
        return WarifuError("RELEASED", f"the handler had no effect: {cause!r}")
    return WarifuError("HANDLER_FAILED", f"a call inside the handler failed: {cause}")
