"""Python workers share a consumer, and an inbox table, with Go and TypeScript workers."""

import base64
import json
import subprocess

import psycopg
import pytest
from harness import ENV, ROOT, TIMEOUT, never

import warifu
from warifu import digest
from warifu.inbox import Inbox

pytestmark = pytest.mark.slow

CONTENT = '{"amount": 19.90, "note": "é<"}'
VALUE = {"receipt": "é<", "lines": [1, 2.5]}


@pytest.fixture(scope="module")
def run(server):
    def run(*command, **options):
        env = ENV | {"WARIFU_URL": server.url, "WARIFU_API_KEY": server.key}
        return json.loads(subprocess.check_output(command, env=env, text=True, timeout=TIMEOUT, **options))

    return run


@pytest.fixture(scope="module")
def go(run, tmp_path_factory):
    """Returns a function that delivers the event `shared(name)` with the Go SDK, and reports whether its handler ran."""
    program = tmp_path_factory.mktemp("go") / "testclient"
    subprocess.run(["go", "build", "-o", program, "./sdk/vectors/testclient"], cwd=ROOT, check=True)

    def go(op, name, **fields):
        command = {"op": op, "consumer": "orders", "parts": [name, "é"], "content": CONTENT, "versions": [1]}
        return run(program, input=json.dumps(command | fields))

    return go


def shared(name):
    """Returns the event, with the ID and digest that the Go client computes for the same name."""
    return warifu.Event("orders", warifu.composite_key(name, "é"), [digest.Scheme("order", 1).digest(CONTENT)])


def reject(*_):
    raise warifu.Reject({"item": "snack"})


def test_values_replay_between_go_and_python(go, other, event):
    go("do_json", event.id, value=VALUE)
    assert other.do(shared(event.id), never).value == VALUE
    other.do(shared(f"{event.id}-2"), lambda _: VALUE)
    replay = go("do_json", f"{event.id}-2")
    assert (replay["ran"], replay["value"]) == (False, VALUE)


def test_rejections_replay_between_go_and_python(go, other, event):
    go("do_json", event.id, sold_out="snack")  # the Go handler rejects the event
    with pytest.raises(warifu.RejectedError) as caught:
        other.do(shared(event.id), never)
    assert caught.value.value == {"item": "snack"}
    pytest.raises(warifu.RejectedError, other.do, shared(f"{event.id}-2"), reject)
    replay = go("do", f"{event.id}-2")
    assert (replay["ran"], replay["stored"]["outcome"]) == (False, "REJECTED")


def test_go_and_python_share_an_inbox_table(go, database_url, event):
    inbox, body = Inbox(redelivery_window=3600), base64.b64encode(b"\xff").decode()
    assert go("inbox", event.id, database=database_url, body=body, metadata={"a": "<é>"})["ran"]
    with psycopg.connect(database_url, autocommit=True) as connection:
        replay = inbox.apply(connection, shared(event.id), never)
        inbox.apply(connection, shared(f"{event.id}-2"), lambda: VALUE)
    assert (replay.value, replay.stored.metadata) == (b"\xff", {"a": "<é>"})
    replay = go("inbox", f"{event.id}-2", database=database_url)
    assert (replay["ran"], json.loads(base64.b64decode(replay["stored"]["body"]))) == (False, VALUE)


def test_values_replay_between_typescript_and_python(run, other, event):
    program = """
import { createClient } from "@warifu/client";
import { doJSON } from "@warifu/client/json";
const client = createClient();
const result = await doJSON(client, { consumer: "orders", id: process.argv[1] }, () => JSON.parse(process.argv[2]));
console.log(JSON.stringify(result.value));
await client.close();
"""

    def typescript(event_id, value):
        return run("node", "--input-type=module", "-e", program, event_id, json.dumps(value), cwd=ROOT / "sdk/typescript")

    typescript(event.id, VALUE)
    assert other.do(event, never).value == VALUE
    other.do(warifu.Event("orders", f"{event.id}-2"), lambda _: VALUE)
    assert typescript(f"{event.id}-2", "ran again") == VALUE
