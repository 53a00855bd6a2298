"""Single deliveries through Celery's own request and tracer, in an order that the test chooses."""

import re
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import celery
import flask
import pytest
from celery.backends.base import Backend
from celery.concurrency.solo import TaskPool
from celery.worker.request import Request
from harness import fails_with, until

import warifu
from warifu.celery import WarifuTask


class Bench:
    """An application on the memory broker. No worker takes its messages."""

    def __init__(self, client, backend="cache+memory://", **settings):
        self.app = celery.Celery(broker="memory://", backend=backend, set_as_current=False, **settings)
        self.app.conf.task_default_queue = self._queue = str(uuid.uuid4())
        self.app.conf.result_chord_join_timeout = 0.1
        self.client, self.runs = client, []

    def task(self, **options):
        @self.app.task(**{"base": WarifuTask, "client": self.client, "name": "charge", "shared": False, "lazy": False} | options)
        def charge(order):
            self.runs.append(order)
            if str(order).startswith("declined"):
                raise warifu.Reject
            return order

        return charge

    def take(self):
        """Removes the queue's messages."""
        with self.app.connection_for_read() as connection:
            return list(iter(lambda: connection.default_channel.basic_get(self._queue, no_ack=True), None))

    def deliver(self, message):
        """Returns what the worker told the broker."""
        ends = []
        request = Request(
            message,
            app=self.app,
            headers=dict(message.headers),
            on_ack=lambda *_: ends.append("ack"),
            on_reject=lambda _log, _errors, requeue: ends.append("requeue" if requeue else "reject"),
        )
        self.app.set_current()  # as in a worker
        request.execute_using_pool(TaskPool())
        return ends[0]

    def drain(self):
        """Delivers messages, ignoring their countdowns, until none is left."""
        for _ in range(10):
            for message in self.take():
                self.deliver(message)
        assert not self.take()

    def countdown(self, message):
        """Delivers a message that must wait. Returns its copy, and a lower bound of the copy's countdown."""
        assert self.deliver(message) == "ack"
        (copy,) = self.take()
        return copy, (datetime.fromisoformat(copy.headers["eta"]) - datetime.now(UTC)).total_seconds()


@pytest.fixture(autouse=True)
def restore_current_app():
    previous = celery.current_app._get_current_object()
    yield
    previous.set_current()


@pytest.fixture
def bench(client):
    return Bench(client)


@pytest.fixture
def key():
    return str(uuid.uuid4())


def broken(*_, **__):
    raise ZeroDivisionError


ODD_NAMES = ["a b", "a:b", "a  b", "請求", "支払", "-a b", "x" * 129, "x" * 130, "a\n", "\udc80"]


def test_task_of_any_name_runs_once_under_its_own_consumer(bench, key, proxy):
    names = ["a-b", "x" * 128, *ODD_NAMES]
    for task in [bench.task(name=name, event_id="order") for name in names]:
        assert [task.apply([key]).get(), task.apply([key]).get()] == [key, key]
    assert bench.runs == [key] * len(names)
    consumers = [bench.app.tasks[name].consumer_name for name in names]
    assert consumers[:2] == names[:2]
    assert all(re.match(r"\w", consumer) for consumer in consumers)  # a command would read "-a" as a flag


def test_derived_consumer_never_changes(bench, key, server):
    bench.task(name="billing: charge", event_id="order").delay(key)
    bench.drain()
    assert server.state(warifu.Event("billing-charge-3e81ef79787dd619e6c3e9d5da1ba34a", key)) == "COMPLETED"


@pytest.mark.parametrize("base", ["WarifuTask", "a subclass", "a mix with FlaskTask"])
@pytest.mark.parametrize("setting", ["task_cls", "app.Task", "a WarifuTask as task_cls"])
def test_task_keeps_flasks_application_context(client, key, server, base, setting):
    site = flask.Flask("shop")

    class FlaskTask(celery.Task):
        def __call__(self, *args, **kwargs):
            with site.app_context():
                return self.run(*args, **kwargs)

    mixed = type("Mixed", (FlaskTask, WarifuTask), {"consumer": "not-inherited"})
    bench = Bench(client, task_cls={"task_cls": FlaskTask, "a WarifuTask as task_cls": mixed}.get(setting))
    if setting == "app.Task":
        bench.app.Task = FlaskTask
    bases = {"a subclass": (WarifuTask,), "a mix with FlaskTask": (FlaskTask, WarifuTask)}.get(base)

    @bench.app.task(base=type("Own", bases, {}) if bases else WarifuTask, name="c", event_id="order", client=client, shared=False)
    def charge(order):
        bench.runs.append(order)
        return flask.current_app.name

    results = [charge.delay(key), charge.delay(key)]
    bench.drain()
    assert ([result.result for result in results], bench.runs, charge.acks_late) == (["shop"] * 2, [key], True)
    assert server.state(warifu.Event("c", key)) == "COMPLETED"
    assert not issubclass(WarifuTask, FlaskTask)


@pytest.mark.parametrize(
    ("options", "longest"),
    [
        ({"visibility_timeout": "8"}, 4),
        ({"visibility_timeout": 8.0}, 4),
        ({"peek_lock_seconds": 6}, 3),
        ({"ack_deadline_seconds": 10}, 5),
        ({"sqs-creation-attributes": {"VisibilityTimeout": "8"}}, 4),
        *(({"visibility_timeout": value}, 15) for value in (None, "", "soon", 0, "nan", 3600)),
    ],
)
def test_countdown_fits_the_transports_options(bench, key, proxy, options, longest):
    bench.app.conf.broker_transport_options = options
    proxy.rewrite["Claim"] = lambda *_: (401, b'{"code": "unauthenticated"}')  # its disposition's delay is a minute
    bench.task().delay(key)
    (message,) = bench.take()
    for _ in range(7):
        sent = datetime.now(UTC)
        message, countdown = bench.countdown(message)
        assert countdown <= longest
    assert (datetime.fromisoformat(message.headers["eta"]) - sent).total_seconds() >= longest


@pytest.mark.parametrize("option", ["event_id", "digests", "lease", "consumer", "client"])
def test_task_waits_until_a_fault_before_its_run_is_fixed(bench, key, option):
    task = bench.task()
    result = task.delay(key)
    working = getattr(type(task), option)
    setattr(type(task), option, "a b" if option == "consumer" else broken)
    message, _ = bench.countdown(*bench.take())
    assert (result.state, bench.runs) == ("PENDING", [])
    setattr(type(task), option, working)
    bench.deliver(message)
    bench.drain()
    assert (result.result, bench.runs) == (key, [key])


def test_lasting_fault_backs_off_and_ends_at_wait_max(bench, key):
    task = bench.task(event_id=broken)
    result = task.delay(key)
    (message,) = bench.take()
    for _ in range(5):
        sent = datetime.now(UTC)
        message, _ = bench.countdown(message)
    assert (datetime.fromisoformat(message.headers["eta"]) - sent).total_seconds() >= 15
    task.wait_max = 0
    assert (bench.deliver(message), type(result.result), bench.take()) == ("ack", ZeroDivisionError, [])


def test_message_that_can_never_run_fails_at_once(bench):
    task = bench.task(event_id="order")
    no_id, no_argument = task.delay(None), bench.app.send_task(task.name, [1, 2])
    assert ([bench.deliver(message) for message in bench.take()], bench.take()) == (["ack", "ack"], [])
    assert type(no_argument.result) is TypeError
    with fails_with("INVALID"):
        no_id.get()


@pytest.mark.parametrize("header", ["text", {"since": "now"}, {"count": None}, {"count": -5000}, None])
def test_unreadable_wait_header_starts_a_new_wait(bench, key, proxy, header):
    proxy.cut = True
    bench.task().apply_async([key], headers={"warifu_wait": header})
    bench.countdown(*bench.take())


def test_duplicate_waits_while_the_result_backend_fails(bench, key, monkeypatch):
    bench.task().delay(f"declined-{key}")
    (message,) = bench.take()
    bench.deliver(message)
    monkeypatch.setattr(Backend, "get_task_meta", broken)
    bench.countdown(message)


@pytest.mark.parametrize("fault", ["apply_async", "signature_from_request", "wait_max"])
def test_message_that_cannot_wait_is_requeued_after_a_pause(bench, key, proxy, monkeypatch, fault):
    task, proxy.cut, pauses = bench.task(), True, []
    task.delay(key)
    monkeypatch.setattr(task, fault, broken)
    monkeypatch.setattr(time, "sleep", lambda seconds, sleep=time.sleep: pauses.append(seconds) or sleep(seconds))
    assert (bench.deliver(*bench.take()), 1 in pauses) == ("requeue", True)


def test_map_keeps_its_wait_across_its_items(bench, key):
    task = bench.task(event_id=lambda order: order or 1 / 0)
    task.map([key, ""]).delay()
    (message,) = bench.take()
    for _ in range(3):
        message, _ = bench.countdown(message)
    assert message.headers["warifu_wait"]["count"] == 3


@pytest.fixture(params=["counter", "Redis sorted set", "Redis list"])
def chords(request, client, redis_url, monkeypatch):
    """A bench whose `start` sends a chord. Its callback adds its argument to `joined`."""
    bench = Bench(client) if request.param == "counter" else Bench(client, redis_url)
    bench.app.conf.result_backend_transport_options = {"result_chord_ordered": request.param != "Redis list"}
    if request.param != "counter":  # a subscribed result would need Redis when it is deleted
        monkeypatch.setattr(type(bench.app.backend.result_consumer), "consume_from", lambda *_: None)
    bench.joined, member = [], bench.task(event_id="order")

    @bench.app.task(name="join", shared=False)
    def join(results):
        bench.joined.append(results)

    def start(*orders, **options):
        bench.result = celery.chord([member.s(order).set(**options) for order in orders], app=bench.app)(join.s())
        return bench.take()

    bench.start = start
    return bench


def test_redelivered_member_counts_once_in_its_chord(chords, key):
    first, second = chords.start(key, f"{key}-2")
    for message in first, first, second, second:
        chords.deliver(message)
        chords.drain()
    assert (chords.joined, chords.runs) == ([[key, f"{key}-2"]], [key, f"{key}-2"])


def test_redelivered_rejection_does_not_end_its_chord_early(chords, key):
    first, second = chords.start(f"declined-{key}", key)
    for _ in range(2):
        chords.deliver(first)
        chords.drain()
    assert not chords.result.ready()
    chords.deliver(second)
    assert chords.result.failed()


def test_members_with_one_event_each_count(chords, key):
    for message in chords.start(key, key):
        chords.deliver(message)
    chords.drain()
    assert (chords.joined, chords.runs) == ([[key, key]], [key])


def test_member_counts_if_its_worker_died_after_the_completion(chords, key):
    chords.client.do(warifu.Event("charge", key), lambda _: key)
    chords.deliver(*chords.start(key))
    chords.drain()
    assert (chords.joined, chords.runs) == ([[key]], [])


def test_duplicate_that_overtakes_the_first_result_does_not_count(chords, key, monkeypatch):
    first, second = chords.start(key, f"{key}-2")
    mark_as_done = Backend.mark_as_done

    def overtaken(*args):
        monkeypatch.setattr(Backend, "mark_as_done", mark_as_done)
        with ThreadPoolExecutor() as pool:  # a thread has its own stack of requests
            pool.submit(chords.deliver, first).result()
        mark_as_done(*args)

    monkeypatch.setattr(Backend, "mark_as_done", overtaken)
    chords.deliver(first)
    chords.drain()
    chords.deliver(second)
    chords.drain()
    assert chords.joined == [[key, f"{key}-2"]]


def test_task_id_of_an_earlier_chord_counts_in_the_next(chords, key):
    for _ in range(2):
        chords.deliver(*chords.start(key, task_id=key))
        chords.drain()
    assert chords.joined == [[key], [key]]


def test_outage_at_a_save_needs_no_operator_and_no_retry_under_hold(server, proxy, held_event):
    with warifu.Client(proxy.url, api_key=server.key, timeout=1) as client:
        bench, charges, retries = Bench(client), [], []

        def charge():
            charges.append(1)
            proxy.cut = True
            return "paid"

        options = {"client": client, "consumer": held_event.consumer, "lease": 1, "autoretry_for": [Exception], "shared": False}

        @bench.app.task(base=WarifuTask, name="checkout", bind=True, event_id="order", **options)
        def checkout(self, order):
            retries.append(self.request.retries)
            return warifu.step("charge", charge)

        result = checkout.delay(held_event.id)
        waiting, _ = bench.countdown(*bench.take())
        until(lambda: server.state(held_event) == "IN_DOUBT")
        proxy.cut = False
        until(lambda: server.state(held_event) == "RELEASED")
        bench.deliver(waiting)
        bench.drain()
    assert (result.result, retries, charges) == ("paid", [0, 0], [1])


@pytest.mark.parametrize("fault", ["error", "retry", "Retryable", "outage", "outage in a group"])
def test_open_or_unsaved_step_makes_its_message_wait_without_a_retry(warifu_fake, fault):
    bench, charges, retries = Bench(warifu.Client()), [], []

    def charge():
        charges.append(1)
        raise ConnectionError

    options = {"autoretry_for": [ConnectionError, warifu.WarifuError], "client": bench.client, "shared": False}

    @bench.app.task(base=WarifuTask, name="checkout", bind=True, event_id="order", **options)
    def checkout(self, order):
        retries.append(self.request.retries)
        warifu_fake.available = len(retries) > 1 or not fault.startswith("outage")
        try:
            return warifu.step("charge", charge, hold=True)
        except warifu.StepError as error:
            raise (error if fault == "outage" else ExceptionGroup("steps", [error])) from None
        except ConnectionError:
            if fault == "retry":
                self.retry()
            raise (warifu.Retryable if fault == "Retryable" else ConnectionError) from None

    result = checkout.delay("order")
    waiting, _ = bench.countdown(*bench.take())
    warifu_fake.available = True
    warifu_fake.expire_leases()
    if charges:
        waiting, _ = bench.countdown(waiting)
        assert warifu_fake.state("checkout", "order") == "IN_DOUBT"
    warifu_fake.resolve_step("checkout", "order", "charge", "paid")
    bench.deliver(waiting)
    bench.drain()
    assert (result.result, retries, len(charges)) == ("paid", [0, 0], 0 if fault.startswith("outage") else 1)
