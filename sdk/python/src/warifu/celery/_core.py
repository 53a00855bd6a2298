"""What this package needs from the client beyond its public interface."""

import uuid

from warifu import _flow, _wire
from warifu._client import Client
from warifu._engine import close_all
from warifu._event import NAME, Digests, Event, EventId, event_reader
from warifu._flow import deadline
from warifu._lease import running
from warifu._result import check_finished, log

__all__ = ["NAME", "Digests", "EventId", "check_finished", "close_all", "deadline", "event_reader", "is_running", "log", "probe"]


def is_running(event: Event) -> bool:
    """Reports whether the caller is inside the event's handler."""
    grant = running.get(None)
    return grant is not None and (grant.event.consumer, grant.event.id) == (event.consumer, event.id)


def probe(client: Client, event: Event) -> None:
    """Raises unless the server answers. It abandons an attempt that never existed, so it takes no lease."""
    attempt: _wire.Body = {"consumer": event.consumer, "eventId": event.id, "attemptId": str(uuid.uuid4())}
    client._engine().run(_flow.call("Reconcile", attempt | {"evidence": "EVIDENCE_NOT_STARTED"}))
