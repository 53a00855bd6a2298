"""Runs sdk/vectors/steps.json, which that folder's README describes."""

import json
import time
import uuid
from contextlib import closing
from functools import partial

import pytest
from harness import ROOT
from step_clients import Async, Blocking

import warifu

VECTORS = json.loads((ROOT / "sdk/vectors/steps.json").read_text())
ERRORS = {"no-effect": warifu.Retryable, "unknown": ConnectionError, "rejects": warifu.Reject}
ENDS = {"REJECTED": "rejected", "RELEASED": "no-effect", "HANDLER_FAILED": "unknown", "IN_DOUBT": "in-doubt"}
LEASE = 2

pytestmark = pytest.mark.parametrize("kind", [Blocking, Async])
every_case = pytest.mark.parametrize("case", VECTORS["cases"], ids=lambda case: case["name"])


def test_keys(kind, warifu_fake):
    assert VECTORS["format"] == 1 and VECTORS["keys"]
    sdk = kind()
    for vector in VECTORS["keys"]:
        event = warifu.Event(vector["consumer"], vector["event_id"])
        assert sdk.do(event, partial(sdk.step, vector["name"], warifu.step_key)).value == vector["key"]
        warifu_fake.expire_records()


@every_case
def test_case_on_the_double(kind, case, warifu_fake, event):
    warifu_fake.step_bytes_max = case.get("result_bytes_max", warifu_fake.step_bytes_max)
    for attempt in case["attempts"]:
        if attempt.get("lease_expired"):
            warifu_fake.expire_leases(hold=case.get("hold", False))
        deliver(kind(), event, attempt)
        record = warifu_fake.state(event.consumer, event.id), warifu_fake.steps(event.consumer, event.id)
        assert record == (attempt["state"], attempt["record"])


@every_case
def test_case_on_a_server(kind, case, server):
    policy = ["--on-lease-loss", "HOLD" if case.get("hold") else "REGRANT"]
    limit = ["--result-bytes-max", str(case["result_bytes_max"])] if "result_bytes_max" in case else []
    event = warifu.Event(server.consumer(*policy, *limit), str(uuid.uuid4()))
    for attempt in case["attempts"]:
        if attempt.get("lease_expired"):
            time.sleep(LEASE + 0.05)
        with closing(kind(server.url, server.key)) as sdk:  # a new client remembers nothing
            deliver(sdk, event, attempt)
        assert (server.state(event), server.steps(event)) == (attempt["state"], attempt["record"])


def deliver(sdk, event, attempt):
    runs = []

    async def handler():
        runs.append(1)
        errors = [error for step in attempt["steps"] if (error := await run_step(sdk, step))]
        if attempt["handler"] == "passes-error":
            raise errors[0]
        if attempt["handler"] != "completes":
            raise ERRORS[attempt["handler"]]

    by_step = {name: recovery(answer) for name, answer in attempt.get("lookups", {}).items()}
    own = recovery(attempt["event_lookup"]) if "event_lookup" in attempt else None
    try:
        sdk.do(event, handler, lease=LEASE, step_recovery=by_step, recovery=own)
        end = "none"
    except ConnectionError:
        end = "unknown"
    except warifu.WarifuError as error:
        end = ENDS[error.kind] if runs else error.kind
        assert (error.reason == "STEP_OPEN") == (end == "in-doubt")
    assert end == (attempt.get("decision") or attempt["error"])


def recovery(answer):
    answers = {"found": warifu.Found("looked up"), "not-found": None}
    return warifu.Recovery(0, lambda _: answers[answer])  # "fails" raises KeyError


async def run_step(sdk, step):
    """Checks the step, and returns its error."""
    runs, value, error = [], None, None

    def function():
        runs.append(1)
        if step["does"] != "succeeds":
            raise ERRORS[step["does"]]
        return step["result"]

    try:
        value = await sdk.step(step["name"], function, hold=step.get("held", False))
    except Exception as caught:
        error = caught
    expected = {
        "runs": (1, step.get("result"), ERRORS.get(step["does"])),
        "replays": (0, step.get("value"), None),
        "invalid": (0, None, "INVALID"),
        "no-result": (0, None, "NO_RESULT"),
    }
    if (found := (len(runs), value, error and getattr(error, "kind", type(error)))) != expected[step["expect"]]:
        pytest.fail(f"{step} gave {found}")  # unlike an AssertionError, no client wraps it
    return error
