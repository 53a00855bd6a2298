"""The application of test_celery.py. A task's runs are counted in Redis."""

import os
import signal
import time
from decimal import Decimal

import redis
from celery import Celery, Task, chord, exceptions

import warifu
from warifu import digest
from warifu.celery import WarifuTask

URL = os.environ["REDIS_URL"]
store = redis.Redis.from_url(URL)
app = Celery("tasks", broker=URL, backend=URL, task_cls=WarifuTask)
app.conf.task_default_queue = os.environ["QUEUE"]
app.conf.broker_transport_options = {"visibility_timeout": 4}


def count(key):
    return store.incr(f"runs/{key}")


@app.task(name="charge", event_id="order", digests=lambda order, amount=1: [digest.raw(b"%d" % amount)])
def charge(order, amount=1):
    count(order)
    return Decimal(amount)


@app.task(name="by_task_id")
def by_task_id(_=None, key=None):
    return count(key)


@app.task(name="gated", bind=True, event_id=lambda key: key, max_retries=0, lease=3)
def gated(self, key):
    """Runs until the test opens its gate."""
    store.set(f"pid/{key}", os.getpid())
    count(key)
    deadline = time.monotonic() + 90
    while not store.exists(f"gate/{key}") and time.monotonic() < deadline:
        store.set(f"lost/{key}", int(warifu.current_grant().lost))
        time.sleep(0.02)
    return self.request.retries


@app.task(name="flaky", bind=True, event_id="key", lease=300, autoretry_for=[Exception], max_retries=2, default_retry_delay=0)
def flaky(self, key, how, failures=1):
    """Ends its first `failures` runs in the way that `how` names. Later runs return Celery's retry count."""
    if count(key) > failures:
        return self.request.retries
    match how:
        case "retry":
            raise self.retry()
        case "retry without an exception":
            return self.retry(throw=False) and None
        case "autoretry":
            raise ConnectionError
        case "Retryable":
            raise warifu.Retryable
        case "replace":
            raise self.replace(flaky.s(key, how))
        case "Reject":
            raise warifu.Reject("declined")


@app.task(name="plain", bind=True, event_id="key", lease=300)
def plain(self, key, how):
    """Like flaky, but without autoretry. Returns its number of runs."""
    runs = count(key)
    match how:
        case "error":
            raise ConnectionError
        case "requeue" if runs == 1:
            raise exceptions.Reject(requeue=True)
        case "Retryable" if runs == 1:
            self.default_retry_delay = 0
            raise warifu.Retryable
        case "replace":
            raise self.replace(by_task_id.s(key=f"{key}/replacement"))
    return runs


@app.task(name="countdown", bind=True)
def countdown(self, key, steps):
    count(key)
    return self.replace(countdown.s(key, steps - 1)) if steps else "done"


@app.task(name="paged", bind=True, event_id="key")
def paged(self, key, how, page=0):
    """Replaces itself twice under one event ID: directly, or as the end of a chain or chord."""
    count(key)
    following = paged.si(key, how, page + 1)
    steps = {"itself": following, "chain": by_task_id.si() | following, "chord": chord([by_task_id.si()], following)}
    return self.replace(steps[how]) if page < 2 else "done"


class InContext(Task):
    """As in Flask's documentation, its __call__ does not call super()."""

    def __call__(self, *args, **kwargs):
        return ["in context", self.run(*args, **kwargs)]


class Delegating(WarifuTask):
    def __call__(self, *args, **kwargs):
        return ["in context", super().__call__(*args, **kwargs)]


# These tasks override __call__ before WarifuTask in the method resolution order, after it, and in a subclass.
for base in type("Before", (InContext, WarifuTask), {}), type("After", (WarifuTask, InContext), {}), Delegating:

    @app.task(name=base.__name__, base=base, bind=True, event_id="key")
    def customized(self, key):
        return count(key) and self.request.id


@app.task(name="hard_limit", event_id="key", time_limit=4)
def hard_limit(key):
    return count(key)


@app.task(name="large")
def large(key):
    count(key)
    return "x" * (300 << 10)  # more than Warifu stores


@app.task(name="recovered", event_id="key", consumer=os.environ["HOLD_CONSUMER"], lease=2)
def recovered(key):
    """Dies after its effect. Its consumer forbids a rerun, so the recovery lookup must find the effect."""
    count(key)
    os.kill(os.getpid(), signal.SIGKILL)


recovered.recovery = warifu.Recovery(0, lambda event: warifu.Found("found") if store.get(f"runs/{event.id}") else None)


@app.task(name="checkout", bind=True, event_id="key", lease=2, autoretry_for=[Exception], max_retries=1, default_retry_delay=0)
def checkout(self, key, fault):
    """Has three steps, of which the second is held. The fault strikes once. Returns the receipt and the retries used."""

    def strike(place):
        if fault.endswith(place) and count(f"{key}/fault") == 1:
            if fault.startswith("killed"):
                os.kill(os.getpid(), signal.SIGKILL)
            raise ConnectionError

    def charge() -> Decimal:
        count(f"{key}/charge")
        store.set(f"charged/{warifu.step_key()}", "12.50")
        strike("in the charge")
        return Decimal("12.50")

    warifu.step("reserve", lambda: count(f"{key}/reserve"))
    receipt = warifu.step("charge", charge, hold=True)
    strike("between steps")
    warifu.step("mail", lambda: count(f"{key}/mail"))
    return [receipt, self.request.retries]


def find_charge(_):
    receipt = store.get(f"charged/{warifu.step_key()}")
    return receipt and warifu.Found(Decimal(receipt.decode()))


checkout.step_recovery = {"charge": warifu.Recovery(0, find_charge)}


@app.task(name="impatient", wait_max=1)
def impatient(key):
    return count(key)
