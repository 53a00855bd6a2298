"""A step's status in the claim API, its limits, and its key."""

import base64
import hashlib
import re
import uuid
from collections.abc import Mapping
from contextvars import ContextVar
from dataclasses import dataclass, replace
from typing import Literal, cast

from warifu._wire import Body, Message, malformed

type Status = Literal["STARTED", "FINISHED", "NO_EFFECT"]

STEPS_MAX = 100
RESULT_BYTES_MAX = 512 << 10  # of the results in one request
_NAME_BYTES_MAX = 128
_NAME = re.compile("[^\0-\x1f\x7f-\x9f\ud800-\udfff]+")


@dataclass(frozen=True)
class StepReport:
    name: str
    status: Status
    number: int = 0  # of its latest start
    result: bytes = b""
    omitted: str = ""  # why a finished step has no result, such as "TOO_LARGE"

    def without_result(self) -> StepReport:
        return replace(self, result=b"", omitted="TOO_LARGE") if self.status == "FINISHED" else self

    def within(self, room: int) -> StepReport:
        """The step stays finished even if its result does not fit."""
        return self if len(self.result) <= room else self.without_result()

    def message(self) -> Body:
        body: Body = {"name": self.name, "status": f"STEP_STATUS_{self.status}"}
        if self.number:
            body["number"] = self.number
        if self.result:
            body["result"] = base64.b64encode(self.result).decode()
        if self.omitted:
            body["resultOmitted"] = f"RESULT_OMITTED_{self.omitted}"
        return body


type Steps = Mapping[str, StepReport]  # by name


def read_step(step: Message) -> StepReport:
    """Refuses an unknown status, because the step may have had its effect."""
    status = step.enum("status", "STEP_STATUS_")
    if status not in ("STARTED", "FINISHED", "NO_EFFECT"):
        raise malformed("status of a step")
    try:
        result = base64.b64decode(step.get("result", ""), validate=True)
    except ValueError:
        raise malformed("result of a step") from None
    omitted = step.enum("resultOmitted", "RESULT_OMITTED_")
    return StepReport(step.get("name", ""), cast(Status, status), step.get("number", 0), result, omitted)


def read_steps(answer: Message) -> Steps:
    return {step.name: step for step in map(read_step, answer.children("steps"))}


def open_steps(steps: Steps) -> list[str]:
    return [name for name, step in steps.items() if step.status == "STARTED"]


def has_effects(steps: Steps) -> bool:
    return any(step.status != "NO_EFFECT" for step in steps.values())


def is_name(name: object) -> bool:
    return isinstance(name, str) and bool(_NAME.fullmatch(name)) and len(name.encode()) <= _NAME_BYTES_MAX


type KeyParts = tuple[str, str, str]  # the consumer that has the record, the event ID and the step's name

running_step: ContextVar[KeyParts | None] = ContextVar("warifu_step", default=None)


def step_key() -> str:
    """Returns a UUID for the running step, to pass to a provider as the idempotency key.

    It is the same in every attempt, in every SDK and in the step's lookup. Raises LookupError outside a step or its lookup.
    """
    if not (parts := running_step.get()):
        raise LookupError("call step_key inside a step's function or its lookup")
    key = bytearray(hashlib.sha256("\0".join(["warifu-step-1", *parts]).encode()).digest()[:16])
    key[6], key[8] = key[6] & 0x0F | 0x80, key[8] & 0x3F | 0x80  # version 8 of RFC 9562
    return str(uuid.UUID(bytes=bytes(key)))
