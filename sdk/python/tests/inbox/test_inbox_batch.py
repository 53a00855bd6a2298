"""The rules of an inbox's batches. Those that do not depend on the database library run only with psycopg."""

import json
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import psycopg
import pytest
from databases import SETTINGS, only
from harness import Script, never, summary

import warifu
from warifu import Reject, Retryable, WarifuError
from warifu._inbox_records import Records
from warifu.inbox import AsyncInbox, Inbox

with_psycopg = only(["psycopg"])


def test_each_event_gets_its_own_end(app, events, committed):
    app.deliver_batch(events("a b"), Script())
    script = Script(d=Reject("sold out"), e=Retryable(), f=None, raises={"g": KeyError()})
    entries = app.deliver_batch(events("a b=other c d e f g h c"), script)
    assert summary(entries) == "replayed MISMATCH ran REJECTED RELEASED UNREPORTED KeyError ran replayed"
    actions = " ".join(warifu.disposition(entry).action for entry in entries)
    assert (actions, committed()) == ("ACK DEAD_LETTER ACK ACK NACK NACK NACK ACK ACK", "abch")
    again = app.deliver_batch(events("c d e f g"), Script())
    assert (summary(again), again[0].value, committed()) == ("replayed REJECTED ran ran ran", "c", "abcefgh")
    assert pytest.raises(warifu.RejectedError, lambda: again[1].value).value.value == "sold out"


@with_psycopg
@pytest.mark.parametrize(
    ("text", "script", "ends", "runs"),
    [
        ("a b c", {}, "ran ran ran", "abc"),
        ("a b c", {"b": KeyError()}, "ran KeyError ran", "abc ac"),
        ("a b c", {"b": Reject()}, "ran REJECTED ran", "abc ac"),
        ("a b c", {"b": None}, "ran UNREPORTED ran", "abc ac"),
        ("a b", {"a": warifu.RejectedError(), "b": WarifuError("MISMATCH")}, "HANDLER_FAILED HANDLER_FAILED", "ab"),
        # The handler itself fails.
        ("a b c d", {"raises": {"c": KeyError()}}, "ran ran KeyError ran", "abcd ab cd c d"),
        ("a b c d", {"raises": {"a": Reject()}}, "REJECTED ran ran ran", "abcd ab a b cd"),
        ("a b", {"raises": {"a": Retryable(), "b": Retryable()}}, "RELEASED RELEASED", "ab a b"),
        ("a b", {"raises": {"a": WarifuError("UNAVAILABLE")}}, "HANDLER_FAILED HANDLER_FAILED", "ab"),
        ("a b", {"raises": {"a": psycopg.Rollback()}}, "RELEASED ran", "ab a b"),
        # The same event twice.
        ("a a a=other", {}, "ran replayed MISMATCH", "a"),
        ("a a a=other", {"a": KeyError()}, "KeyError KeyError KeyError", "a"),
        ("a a", {"a": Reject()}, "REJECTED REJECTED", "a"),
        # Order.
        ("a/k b/k c/k d/j e", {"b": KeyError()}, "ran KeyError BLOCKED ran ran", "abcde ade"),
        ("a/k b/k", {"a": None, "b": Reject()}, "UNREPORTED BLOCKED", "ab"),
        ("a/k b/k c/k", {"a": Reject(), "b": Reject()}, "REJECTED REJECTED ran", "abc bc c"),
        ("a/k b c/k d", {"raises": {"a": KeyError()}}, "KeyError ran BLOCKED ran", "abcd ab a b d"),
        ("a a/k b/k", {"a": KeyError()}, "KeyError KeyError BLOCKED", "ab"),
        ("a/k b/k b", {"a": KeyError()}, "KeyError BLOCKED BLOCKED", "ab"),
        ("a/k a/k=other b/k", {}, "ran MISMATCH ran", "ab"),
    ],
)
def test_runs_and_ends(app, events, committed, text, script, ends, runs):
    handler = Script(**script)
    assert (summary(app.deliver_batch(events(text), handler)), " ".join(handler.runs)) == (ends, runs)
    assert committed() == "".join(word[0] for word, end in zip(text.split(), ends.split(), strict=True) if end == "ran")


@with_psycopg
@pytest.mark.parametrize(("error", "ends"), [(KeyError(), "KeyError BLOCKED"), (Reject(), "REJECTED ran")])
def test_rejection_is_dropped_if_an_earlier_event_of_its_key_then_has_no_effect(app, events, error, ends):
    scripts = iter([Script(b=Reject()), Script(a=error), Script()])
    assert summary(app.deliver_batch(events("a/k b/k"), lambda items: next(scripts)(items))) == ends
    assert summary(app.deliver_batch(events("b/k"), Script())) in ("ran", "replayed")


@with_psycopg
def test_handler_that_always_rejects_its_last_item_needs_few_runs(app, events):
    runs = []

    def handler(items):
        runs.append(items[-1].fail(Reject()))
        Script()(items)

    assert set(summary(app.deliver_batch(events(" ".join(f"e{n}/k" for n in range(10))), handler)).split()) == {"REJECTED"}
    assert len(runs) < 50


@with_psycopg
def test_failed_items_are_excluded_before_the_handlers_own_error_splits(app, events, committed):
    script = Script(b=KeyError())

    def handler(items):
        script(items)
        if len(items) == 4:
            raise ValueError

    assert summary(app.deliver_batch(events("a b c d"), handler)) == "ran KeyError ran ran"
    assert (script.runs, committed()) == (["abcd", "acd"], "acd")


@with_psycopg
def test_only_the_first_report_counts_and_only_during_the_run(app, events):
    earlier = []

    def handler(items):
        for item in earlier:
            item.fail(KeyError())
        earlier.extend(items)
        items[0].complete(1)
        items[0].fail(KeyError())
        items.clear()

    entries = app.deliver_batch(events("a b"), handler)
    assert (summary(entries), entries[0].value, [item.index for item in earlier]) == ("ran UNREPORTED", 1, [0, 1, 0])


@with_psycopg
@pytest.mark.parametrize(
    ("handler", "ends"),
    [
        (lambda items: ["done"] * len(items), "UNREPORTED UNREPORTED"),
        (lambda items: Script()(items) or (item for item in items), "TypeError TypeError"),
        (lambda items: items[0].fail("no funds"), "TypeError TypeError"),
    ],
)
def test_mistaken_handler_gets_nothing_acknowledged(app, events, committed, handler, ends):
    assert (summary(app.deliver_batch(events("a b"), handler)), committed()) == (ends, "")


@with_psycopg
def test_event_that_cannot_run_affects_only_itself(app, events, sql, committed):
    a, b, c, d, e = events("a/k b/k c/k d/k e/k")
    app.deliver(a)
    sql.execute("UPDATE warifu_inbox SET outcome = 0 WHERE event_id = %s", [a.id])
    old, future = (datetime.now(UTC) + timedelta(hours=hours) for hours in (-4, 1))
    given = [a, replace(b, time=old), replace(c, time=future), replace(d, time=old, digests=()), d, e]
    entries = app.deliver_batch(given, lambda items: [item.complete() for item in items])
    assert (summary(entries), committed()) == ("IN_DOUBT TOO_OLD INVALID TOO_OLD ran ran", "ade")
    assert app.deliver(d, never).replayed  # the record has the content of the copy that ran


@only(["psycopg", "Django", "SQLAlchemy session psycopg2", "async SQLAlchemy connection asyncpg"])
def test_records_have_the_documented_form(app, event, sql):
    ids = [f"{event.id}{suffix}" for suffix in ('"a", \\', "{NULL}\n", " :注文%s'", "large")]
    values = None, b"\0\xff", Decimal(1), "x" * 100

    def handler(items):
        for item in items:
            item.complete(values[item.index])

    with app.transaction() as tx:
        given = [warifu.Event("orders", id, [warifu.Digest("s", b"\1")], order_key="k") for id in ids]
        tx.wait(tx.inbox(body_max=50).apply_batch(tx.db, given, async_of(handler) if "async" in app.library else handler))
    read = "SELECT digests::JSON, outcome, omitted, content_type, metadata <> '', body FROM warifu_inbox WHERE event_id = %s"
    assert [sql.execute(read, [id]).fetchone() for id in ids] == [
        ({"s": "01"}, 1, 0, "application/json", False, b"null"),
        ({"s": "01"}, 1, 0, "application/octet-stream", False, b"\0\xff"),
        ({"s": "01"}, 1, 0, "application/json", True, b'"1"'),
        ({"s": "01"}, 1, 1, "application/json", False, None),
    ]
    assert [entry.value for entry in app.deliver_batch(given[:3], never)] == list(values[:3])


def async_of(handler):
    async def call(items):
        handler(items)

    return call


@with_psycopg
def test_copy_gets_what_a_later_duplicate_would(app, events):
    first, copy = app.deliver_batch(events("a a"), lambda items: items[0].complete("x" * 100), body_max=50)
    assert (first.value, copy.stored.omitted) == ("x" * 100, "TOO_LARGE")


@dataclass
class Receipt:
    total: Decimal


def test_value_follows_the_annotation_of_the_items_or_the_codec(sql, events):
    def handler(items: list[warifu.Item[Receipt]]):
        items[0].complete(Receipt(Decimal(3)))

    inbox, codec = Inbox(**SETTINGS), warifu.Codec(lambda receipt: f"{receipt.total}", json.loads)
    assert [inbox.apply_batch(sql, events("a"), handler)[0].value for _ in range(2)] == [Receipt(Decimal(3))] * 2
    assert inbox.apply_batch(sql, events("b b"), handler, codec=codec)[1].value == 3


def test_number_of_statements_does_not_depend_on_the_size(sql, events):
    statements = []

    class Counting(psycopg.Cursor):
        def execute(self, query, *args, **options):
            statements[-1].append(query)
            return super().execute(query, *args, **options)

    sql.cursor_factory = Counting
    for numbers in [0], [0, 1, 1, 2], range(500), []:
        statements.append([])
        Inbox(**SETTINGS).apply_batch(sql, events(" ".join(f"e{n}" for n in numbers)), Script())
    assert (len(statements[1]), statements[3]) == (len(statements[2]), [])


def test_result_of_none_writes_each_record_once(sql, events):
    with sql.transaction():
        Inbox(**SETTINGS).apply_batch(sql, events("a b"), lambda items: [item.complete() for item in items])
        counts = sql.execute("SELECT n_tup_ins, n_tup_upd FROM pg_stat_xact_user_tables WHERE relname = 'warifu_inbox'")
        assert counts.fetchone() == (2, 0)


@with_psycopg
def test_record_that_is_swept_before_its_read_is_inserted_again(app, events, sql, monkeypatch):
    a, b = events("a b")
    app.deliver(a)

    def sweep_and_read(*args, read=Records.read):
        sql.execute("DELETE FROM warifu_inbox WHERE event_id = %s", [a.id])
        return read(*args)

    monkeypatch.setattr(Records, "read", sweep_and_read)
    assert summary(app.deliver_batch([a, b], Script())) == "ran ran"


@with_psycopg
def test_handler_that_applies_its_own_event_again_does_not_take_it_for_done(app, events, committed):
    a, b = events("a b")
    with app.transaction() as tx:
        (entry,) = tx.apply_batch([a], lambda items: items[0].complete(tx.apply(a, never).value))
        error = pytest.raises(WarifuError, tx.apply, b, lambda: tx.apply(b, never).value).value
    assert (entry.__cause__.kind, error.__cause__.kind, committed()) == ("IN_DOUBT", "IN_DOUBT", "")


@with_psycopg
def test_client_is_refused_inside_the_handler(app, other, events):
    def handler(items):
        items[0].complete(summary(other.do_batch(events("b"), never)))

    assert app.deliver_batch(events("a"), handler)[0].value == "IN_TRANSACTION"


def test_unusable_arguments_raise(sql, event):
    inbox = Inbox(**SETTINGS)
    for arguments in (object(), [], never), (sql, [event.id], never), (sql, [event], None), (sql, [event], async_of(never)):
        pytest.raises(TypeError, inbox.apply_batch, *arguments)
    pytest.raises(TypeError, AsyncInbox(**SETTINGS).apply_batch(sql, [event], never).send, None)
