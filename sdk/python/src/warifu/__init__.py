"""The client for Warifu. See also `warifu.celery`, `warifu.inbox` and `warifu.testing`."""

from warifu import digest
from warifu._async_client import AsyncClient
from warifu._batch import Entry, GrantedItem, Item
from warifu._client import Client
from warifu._codec import Codec
from warifu._disposition import Disposition, disposition
from warifu._errors import ErrorKind, Reject, RejectedError, Retryable, StepError, WarifuError
from warifu._event import Digest, Event, composite_key
from warifu._lease import Grant, current_grant
from warifu._recovery import Found, Recovery
from warifu._result import Result, Stored
from warifu._step import async_step, step
from warifu._step_report import step_key

__all__ = [
    "AsyncClient", "Client", "Codec", "Digest", "Disposition", "Entry", "ErrorKind", "Event", "Found", "Grant", "GrantedItem",
    "Item", "Recovery", "Reject", "RejectedError", "Result", "Retryable", "StepError", "Stored", "WarifuError",
    "async_step", "composite_key", "current_grant", "digest", "disposition", "step", "step_key",
]  # fmt: skip
