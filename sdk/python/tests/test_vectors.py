"""The cases that every SDK must pass. sdk/vectors/README.md describes them.

A scheme selects the JSON fields that a content digest covers. A disposition is what a worker does with its message:
an action such as ACK, NACK or DEAD_LETTER, and a delay.
"""

import base64
import hashlib
import json
import random
import struct

import pytest
from harness import ROOT, fails_with

import warifu
from warifu import _wire, digest

SELECTION = ("include", "optional", "exclude")


def cases(file, section, *fields):
    """Parametrizes a test with a section's cases. They must have exactly these fields, so that a new one is not ignored."""
    vectors = json.loads((ROOT / "sdk/vectors" / file).read_bytes())
    assert vectors["format"] == 1
    assert {field for case in vectors[section] for field in case} - {"name"} == set(fields)
    return pytest.mark.parametrize("case", vectors[section], ids=lambda case: case.get("name"))


def scheme(case):
    return digest.Scheme(case.get("schema", "test"), case.get("version", 1), **{name: case.get(name, ()) for name in SELECTION})


@cases("digest.json", "cases", "input", "input_base64", "canonical", "sha256", "error", "pointer", *SELECTION)
def test_document_has_the_shared_digest_or_error(case):
    body = case["input"] if "input" in case else base64.b64decode(case["input_base64"])
    if "error" not in case:
        assert scheme(case).digest(body).value.hex() == case["sha256"]
        return
    with pytest.raises(digest.DigestError) as caught:
        scheme(case).digest(body)
    assert (caught.value.code, caught.value.pointer) == (case["error"], case["pointer"])
    assert warifu.disposition(caught.value).action == "DEAD_LETTER"


@cases("digest.json", "schemes", "schema", "version", "scheme", "refused", *SELECTION)
def test_scheme_has_the_shared_name_or_is_refused(case):
    if case.get("refused"):
        pytest.raises(ValueError, scheme, case)
    else:
        assert scheme(case).name == case["scheme"]


@cases("digest.json", "raw", "input_base64", "scheme", "sha256")
def test_raw_body_has_the_shared_digest(case):
    assert digest.raw(base64.b64decode(case["input_base64"])) == warifu.Digest(case["scheme"], bytes.fromhex(case["sha256"]))


@cases("numbers.json", "cases", "ieee754", "text", "error")
def test_number_has_the_shared_form(case):
    (number,) = struct.unpack(">d", bytes.fromhex(case["ieee754"]))
    try:
        got = scheme(case).digest(json.dumps(number)).value.hex()
    except digest.DigestError as error:
        got = "NOT_FINITE" if error.code == "SYNTAX" else error.code  # JSON text has no such number
    assert got == (case.get("error") or hashlib.sha256(case["text"].encode()).hexdigest())


def test_corrupt_document_is_refused_exactly_if_it_is_not_json():
    generator, document = random.Random(1), '{"a":[1,-2.5,true,null,{"b":"c\\n"}],"d":{},"e":[]}'
    for _ in range(5000):
        at = generator.randrange(len(document))
        text = document[:at] + generator.choice(["", *'{}[],:"\\ 0-.']) + document[at + generator.randrange(3) :]
        try:
            want = scheme({}).digest(json.dumps(json.loads(text)))
        except ValueError:
            pytest.raises(digest.DigestError, scheme({}).digest, text)
        else:
            assert scheme({}).digest(text) == want, text


@cases("keys.json", "cases", "parts", "key")
def test_composite_key_is_the_shared_one(case):
    assert warifu.composite_key(*case["parts"]) == case["key"]


def assert_disposition(end, case, monkeypatch):
    """Checks the disposition of a result or error. The case's two delays are for the least and the most jitter."""
    for jitter, delay_ms in zip((0, 1), case.get("delay_ms", (0, 0)), strict=True):
        monkeypatch.setattr(random, "random", lambda jitter=jitter: jitter)
        assert warifu.disposition(end) == warifu.Disposition(case["action"], delay_ms / 1000)


@cases("disposition.json", "results", "accepted", "error", "retry_after_ms", "action", "delay_ms")
def test_end_of_a_delivery_has_the_shared_disposition(case, monkeypatch):
    match case.get("error"):
        case None:
            end = warifu.Result(warifu.Stored("SUCCEEDED"), lambda: None)
        case "OTHER":
            end = ValueError()
        case "CANCELED":
            end = KeyboardInterrupt()
        case kind:
            end = warifu.WarifuError(kind, retry_after=case.get("retry_after_ms", 0) / 1000)
            end.accepted = case.get("accepted", False)
    assert_disposition(end, case, monkeypatch)


@cases("disposition.json", "claims", "decision", "outcome", "accepted", "retry_after_ms", "action", "delay_ms")
def test_decision_has_the_shared_disposition(case, client, proxy, event, monkeypatch):
    """The proxy substitutes the decision. A case that runs the handler ends in ACK, because the handler succeeds."""
    decided = {
        "decision": f"DECISION_{case['decision']}",
        "result": {"outcome": f"OUTCOME_{case.get('outcome')}"},
        "retryAfter": f"{case.get('retry_after_ms', 0) / 1000}s",
    }
    proxy.rewrite["Claim"] = lambda _, forward: (200, json.dumps(json.loads(forward()[1]) | decided).encode())
    ran = []
    try:
        end = client.do(event, ran.append)
    except warifu.WarifuError as error:
        end = error
    assert bool(ran) == (case["decision"] in ("GRANTED", "UNPROTECTED"))
    if case["decision"] == "UNDECIDED":  # Go's zero value. On the wire, every SDK takes it for an invalid response.
        assert (end.kind, warifu.disposition(end).action) == ("REPLY", case["action"])
    else:
        assert_disposition(end, case | {"action": "ACK"} if ran else case, monkeypatch)


@cases("failopen.json", "errors", "reason", "code", "kind", "opens")
def test_error_has_the_shared_kind(case):
    info = {"reason": f"REASON_{case['reason']}"}
    for body in {"info": info}, {"details": [{"type": "warifu.v1.ErrorInfo", "debug": info}]}:
        with fails_with(case["kind"]):
            raise _wire.server_error(_wire.Message(body | {"code": case["code"]}))
