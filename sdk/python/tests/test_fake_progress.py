"""The test double answers gated claims, saves and steps as the server does. JSON reaches cases that no client sends."""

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


def step(status, name="a", **fields):
    return {"name": name, "status": f"STEP_STATUS_{status}", **fields}


def steps(*reports):
    return "Save", {"steps": reports}


def recover(*reports, **fields):
    return "Claim", {"recoverFence": None, "recoveredSteps": reports, **fields}


START, UNDO = steps(step("STARTED", number=1)), steps(step("NO_EFFECT", number=1))
FINISH = steps(step("FINISHED", result=NOTE))
LARGE = base64.b64encode(bytes(200 << 10)).decode()
PLAIN, BRIEF, RELEASE = ("Claim", {}), ("Claim", SHORT), ("Release", {})

HISTORIES = {
    "numbered starts": [
        PLAIN, START, START, UNDO, START, steps(step("STARTED", number=2)), UNDO, FINISH, steps(step("FINISHED")),
        steps(step("STARTED", "b", number=1), step("STARTED", number=3)), RELEASE, PLAIN,
        ("Complete", {"completion": DONE}), FINISH,
    ],
    "no effect before its start": [PLAIN, UNDO, START, RELEASE, steps(step("STARTED", number=2)), PLAIN],
    "release of an open step": [PLAIN, START, RELEASE, PLAIN, RELEASE, FINISH, PLAIN],
    "failure of an open step": [PLAIN, START, save(release=True), PLAIN, UNDO, PLAIN],
    "abandon of an open step": [PLAIN, START, ("Reconcile", {"evidence": "EVIDENCE_NOT_STARTED"}), PLAIN],
    "late steps": [BRIEF, EXPIRE, START, FINISH, PLAIN],
    "step recovery": [
        PLAIN, steps(step("STARTED", number=1), step("STARTED", "b", number=1)), RELEASE, recover(), recover(record=DONE),
        recover(step("FINISHED", result=NOTE)), recover(step("FINISHED", result=NOTE), step("NO_EFFECT", "b")),
    ],
    "shared result limit": [PLAIN, *(steps(step("FINISHED", name, result=LARGE)) for name in "ab"), RELEASE, PLAIN],
    "step limits": [
        PLAIN, steps(step("STARTED")), steps(step("FINISHED", "")), steps(step("FINISHED"), step("FINISHED")),
        steps(step("NO_EFFECT", number=1, result=NOTE)), ("Save", FINISH[1] | {"failure": {}}),
        steps(*(step("FINISHED", str(n)) for n in range(100))), FINISH,
    ],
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
    fields = "name", "status", "number", "result", "resultOmitted"
    facts += [[one.get(name) for name in fields] for one in answer.get("steps", [])]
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
            recovered = {"recoverFence": owner["fence"]} if "recoverFence" in fields else {}
            answer = call(method, key | attempt | fields | recovered)
            owner = attempt | {"fence": answer["grant"]["fence"]} if "grant" in answer else owner
        elif method == "Reconcile":
            call(method, {"items": [key | {"attemptId": owner["attemptId"]} | fields]})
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
