"""The test double answers gated claims and saves as the server does. The clients send neither, so these tests use JSON."""

import base64
import json
import time
from uuid import uuid4

import pytest
from harness import post

from warifu.testing import FakeWarifu

NOTE = base64.b64encode(b"schedule").decode()
LATER = {"dueIn": "600s", "note": NOTE}
GATE, RESTART = {"gate": {}}, {"gate": {"restart": True}}
SHORT = {"lease": "1s"}
DONE = {"outcome": "OUTCOME_SUCCEEDED"}
CLAIM, EXPIRE = ("Claim", GATE), ("expire", {})


def save(**failure):
    return "Save", {"failure": failure}


HISTORIES = {
    "crashes": [
        ("Claim", GATE | SHORT), EXPIRE, CLAIM, CLAIM, ("Claim", {"gate": {"crashesMax": 1}} | SHORT), EXPIRE, CLAIM,
        ("Claim", {"gate": {"crashesMax": 2}}), save(release=True), CLAIM,
    ],
    "crash without a gate": [("Claim", SHORT), EXPIRE, ("Claim", {})],
    "late save": [("Claim", SHORT), EXPIRE, save(note=NOTE), CLAIM],
    "late release": [("Claim", SHORT), EXPIRE, ("Release", {}), CLAIM],
    "resent save": [CLAIM, save(**LATER), save(giveUp=True, release=True), CLAIM, ("Release", {}), CLAIM, ("Claim", {})],
    "restart": [CLAIM, save(**LATER, giveUp=True, release=True), CLAIM, ("Claim", RESTART)],
    "restart of one attempt": [
        CLAIM, save(giveUp=True, release=True), ("Claim", {"gate": {"restart": True, "expectedAttempt": 2}}),
        ("Claim", {"gate": {"restart": True, "expectedAttempt": 1}}),
    ],
    "stale save": [CLAIM, ("Save", {"failure": {}, "fence": "9"}), ("Save", {"failure": {}, "attemptId": str(uuid4())})],
    "completion": [CLAIM, save(**LATER), ("Complete", {"completion": DONE}), save(release=True), ("Release", {}), CLAIM],
    "recorded result": [CLAIM, save(giveUp=True, release=True), ("Claim", GATE | {"record": DONE})],
    "limits": [
        CLAIM, ("Save", {}), save(dueIn="-1s"), save(dueIn="34560001s"), save(note=base64.b64encode(bytes(129)).decode()),
        save(dueIn="34560000s", note=base64.b64encode(bytes(128)).decode()),
    ],
}  # fmt: skip


def summary(answer):
    """Drops prefixes and zero values. Rounds the time until the next run to minutes, because real time passes."""
    progress = answer.get("progress", {})
    minutes = round(float(progress.get("dueIn", "0s")[:-1]) / 60)
    names = [answer.get(name, "").removeprefix(f"{name.upper()}_") for name in ("decision", "status", "state")]
    facts = [progress.get(name) or None for name in ("crashes", "attempt", "givenUp", "note")]
    return names, facts, minutes, answer.get("failed", False), answer.get("info", {}).get("field")


def run(history, event, call, expire):
    """Returns each answer, and the record after it. The owner is the attempt that was granted last."""
    key = {"consumer": event.consumer, "eventId": event.id}
    owner, answers = {}, []
    for method, fields in history:
        answer = {}
        if method == "expire":
            expire()
        elif method == "Claim":
            attempt = {"attemptId": str(uuid4())}
            answer = call(method, key | attempt | fields)
            owner = attempt | {"fence": answer["grant"]["fence"]} if "grant" in answer else owner
        elif method == "Save":
            (answer,) = call(method, {"items": [key | owner | fields]})["results"][0].values()
        else:
            answer = call(method, key | owner | fields)
        record = {} if "lease" in fields else call("Lookup", key)["record"]  # on a busy machine, a short lease may be over
        answers.append((method, summary(answer), summary(record)))
    return answers


@pytest.mark.parametrize("history", HISTORIES.values(), ids=HISTORIES)
def test_fake_answers_as_the_server_does(history, server, event):
    def call_server(method, body):
        status, answer = post(server.url, method, json.dumps(body), f"Bearer {server.admin_key()}")
        assert status == 200, answer
        return json.loads(answer)

    fake = FakeWarifu()
    faked = run(history, event, lambda method, body: fake.call(method, json.dumps(body)).fields, fake.expire_leases)
    assert faked == run(history, event, call_server, lambda: time.sleep(1.05))
