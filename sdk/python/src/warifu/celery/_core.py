"""What this package needs from the client beyond its public interface."""

import uuid

from warifu import _flow, _wire
from warifu._client import Client
from warifu._engine import close_all
from warifu._errors import open_step_error
from warifu._event import NAME, Digests, Event, EventId, event_reader
from warifu._flow import deadline
from warifu._lease import running
from warifu._recovery import is_step_recovery
from warifu._result import check_finished, log
from warifu._step_run import running_steps

__all__ = [
    "NAME", "Digests", "EventId", "check_finished", "close_all", "deadline", "event_reader", "is_running",
    "is_step_recovery", "log", "open_step", "open_step_error", "probe",
]  # fmt: skip


def is_running(event: Event) -> bool:
    """Reports whether the caller is inside the event's handler."""
    grant = running.get(None)
    return grant is not None and (grant.event.consumer, grant.event.id) == (event.consumer, event.id)


def open_step() -> str | None:
    """Returns a held step of the running handler whose outcome is unknown."""
    steps = running_steps.get()
    return steps.summary().open if steps else None


def probe(client: Client, event: Event) -> None:
    """Raises unless the server answers. It abandons an attempt that never existed, so it takes no lease."""
    attempt: _wire.Body = {"consumer": event.consumer, "eventId": event.id, "attemptId": str(uuid.uuid4())}
    client._engine().run(_flow.call("Reconcile", attempt | {"evidence": "EVIDENCE_NOT_STARTED"}))
