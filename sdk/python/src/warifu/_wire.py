"""The JSON form of the claim API's messages and errors."""

import base64
import hashlib
from collections.abc import Mapping
from typing import cast

from warifu._errors import ErrorKind, WarifuError
from warifu._event import Event
from warifu._result import Outcome, Stored

Body = dict[str, object]

_KIND_BY_REASON: dict[str, ErrorKind] = {
    **dict.fromkeys(("INVALID_FIELD", "NOT_FOUND", "ALREADY_EXISTS", "CONFLICT"), "INVALID"),
    **{kind: kind for kind in ("QUOTA_EXCEEDED", "UNKNOWN_CONSUMER", "ATTEMPT_ENDED")},
    "PRECONDITION": "PERMISSION_DENIED",
    "STORE_FULL": "UNAVAILABLE",
}
_KIND_BY_CODE: dict[str, ErrorKind] = {
    **dict.fromkeys(("unavailable", "deadline_exceeded", "canceled", "aborted"), "UNAVAILABLE"),
    **dict.fromkeys(("invalid_argument", "failed_precondition", "out_of_range"), "INVALID"),
    **dict.fromkeys(("internal", "data_loss"), "INTERNAL"),
    "resource_exhausted": "OVERLOADED",
    "unauthenticated": "UNAUTHENTICATED",
    "permission_denied": "PERMISSION_DENIED",
}


class Message:
    """A JSON object from the server. An absent field has its zero value, and a malformed one raises REPLY."""

    def __init__(self, fields: object) -> None:
        if not isinstance(fields, dict):
            raise malformed("body")
        self.fields: Mapping[str, object] = fields

    def get[T](self, name: str, zero: T) -> T:
        value = self.fields.get(name, zero)
        if not isinstance(value, type(zero)):
            raise malformed(name)
        return value

    def child(self, name: str) -> Message:
        return Message(self.fields.get(name, {}))

    def children(self, name: str) -> list[Message]:
        return [Message(child) for child in self.get(name, list[object]())]

    def enum(self, name: str, prefix: str) -> str:
        return str(self.fields.get(name, "")).removeprefix(prefix)

    def seconds(self, name: str) -> float:
        try:
            return float(self.get(name, "").removesuffix("s") or 0)
        except ValueError:
            raise malformed(name) from None


def malformed(what: str) -> WarifuError:
    return WarifuError("REPLY", f"the response has an unexpected {what}; check the URL and any proxy")


def server_error(body: Message) -> WarifuError:
    """Reads the error of a call or of a batch item."""
    details = [detail for detail in body.children("details") if detail.get("type", "") == "warifu.v1.ErrorInfo"]
    info = details[0].child("debug") if details else body.child("info")
    reason = info.enum("reason", "REASON_")
    kind = _KIND_BY_REASON.get(reason) or _KIND_BY_CODE.get(body.get("code", ""), "REPLY")
    request_id = info.get("requestId", "")
    error = WarifuError(kind, body.get("message", "") + (f"; request {request_id}" if request_id else ""))
    error.reason, error.field = reason, info.get("field", "")
    error.retry_after, error.not_applied = info.seconds("retryAfter"), info.get("notApplied", False)
    return error


def check_status(answer: Message, what: str) -> None:
    """Raises unless the server has stored a write by a grant's owner."""
    match answer.enum("status", "STATUS_"):
        case "OK":
            return
        case "STALE" | "RESULT_CONFLICT" as kind:
            raise WarifuError(kind, f"the {what} was not stored, and the event is {answer.enum('state', 'STATE_')}")
        case _:
            raise malformed("status")


def digests(event: Event) -> list[Body]:
    return [{"scheme": digest.scheme, "value": _base64(digest.value)} for digest in event.digests]


def completion(stored: Stored, *, omit: bool) -> Body:
    body: Body = {"outcome": f"OUTCOME_{stored.outcome}", "contentType": stored.content_type, "metadata": stored.metadata}
    if omit or len(stored.body) > 512 << 10:  # the API's limit. The hash lets the server recognize a resend.
        sha256 = hashlib.sha256(stored.body).digest()
        return body | {"resultOmitted": "RESULT_OMITTED_TOO_LARGE", "resultSha256": _base64(sha256)}
    return body | {"result": _base64(stored.body)}


def read_stored(result: Message) -> Stored:
    outcome = result.enum("outcome", "OUTCOME_")
    if outcome not in ("SUCCEEDED", "REJECTED"):
        raise malformed("outcome")
    try:
        body = base64.b64decode(result.get("result", ""), validate=True)
    except ValueError:
        raise malformed("result") from None
    omitted = result.enum("resultOmitted", "RESULT_OMITTED_")
    return Stored(cast(Outcome, outcome), body, result.get("contentType", ""), result.get("metadata", {}), omitted)


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
