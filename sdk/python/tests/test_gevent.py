"""The client in a process that gevent has patched."""

import itertools
import subprocess
import sys
from urllib.parse import urlsplit

import pytest
from harness import ENV, TIMEOUT, TCPProxy

PRELUDE = """
from gevent import monkey
monkey.patch_all()
import ctypes, os, sys, time, gevent, warifu
client, consumer, run = warifu.Client(timeout=30), *sys.argv[1:]
def deliver(number, handler, **options):
    return client.do(warifu.Event(consumer, f"{run}-{number}"), handler, **options)
def together(count, function):
    jobs = [gevent.spawn(function, number) for number in range(count)]
    return [job.get() for job in jobs]
"""


def run(program, server, event, url=None):
    command = [sys.executable, "-c", PRELUDE + program, event.consumer, event.id]
    env = ENV | {"WARIFU_URL": url or server.url, "WARIFU_API_KEY": server.key}
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.strip()


def test_leases_are_renewed_while_a_handler_blocks_in_c(server, held_event):
    """The other greenlets cannot run either, whether they wait for their claims or are in their handlers."""
    program = """
def handler(grant):
    ctypes.CDLL(None).sleep(5) if grant.event.id.endswith("-1") else time.sleep(0.5)
    return grant.lost
print(together(3, lambda number: deliver(number, handler, lease=4).value))
"""
    assert run(program, server, held_event) == "[False, False, False]"


def test_burst_of_greenlets_runs_each_event_once_and_leaves_nothing_open(server, held_event):
    program = """
def descriptors():
    return len(os.listdir("/dev/fd"))
gevent.sleep(0.01)
before = descriptors()
for _ in range(2):
    print(sum(together(2000, lambda number: deliver(number, lambda _: time.sleep(0.01)).replayed)), end=" ")
while descriptors() > before:
    time.sleep(0.1)
"""
    assert run(program, server, held_event) == "0 2000"


def test_batches_of_greenlets_complete_their_events(server, held_event):
    program = """
def handler(items):
    time.sleep(0)
    for item in items:
        item.complete(item.index)
def deliver_batch(number):
    events = [warifu.Event(consumer, f"{run}-{number}-{n % 3}") for n in range(4)]
    return [entry.value for entry in client.do_batch(events, handler)]
print(together(2, deliver_batch))
"""
    assert run(program, server, held_event) == "[[0, 1, 2, 0], [0, 1, 2, 0]]"


def test_timeout_during_a_claim_frees_the_event_at_exit(server, held_event):
    program = """
with gevent.Timeout(0, False):
    deliver(0, lambda _: time.sleep(60), lease=300)
"""
    assert run(program, server, held_event) == ""
    assert run("print(deliver(0, lambda grant: grant.attempt).value)", server, held_event) == "2"


def test_background_threads_do_not_wait_for_the_lock_of_a_log_handler(server, proxy, held_event):
    """A greenlet can hold that lock while another blocks. Contention across threads can also hang gevent's locks."""
    program = """
import logging
class Slow(logging.Handler):
    seen = set()
    def emit(self, record):
        self.seen.add(record.name.partition(".")[0])
        if record.name == "application":
            ctypes.CDLL(None).sleep(5)
logging.basicConfig(handlers=[Slow()], level=logging.DEBUG)
def handler(grant):
    logging.getLogger("application").info("charging")
    return grant.lost
print(deliver(0, handler, lease=4).value, sorted(Slow.seen))
"""
    proxy.lose_requests["Extend"] = 1
    assert run(program, server, held_event, proxy.url) == "False ['application', 'urllib3', 'warifu']"


@pytest.mark.parametrize("level", ["ERROR", "DEBUG"], ids=["wake-ups", "log records"])
def test_background_threads_leave_the_reference_count_of_the_event_loop_alone(server, event, level):
    """libev changes it without the interpreter lock. One lost update later raises LoopExit in the application."""
    program = f"""
import logging
logging.basicConfig(handlers=[logging.NullHandler()], level=logging.{level})
loop = gevent.get_hub().loop
def change_while_blocked(*_):
    before = loop.activecnt
    ctypes.CDLL(None).sleep(2)
    return loop.activecnt - before
job = gevent.spawn(deliver, 0, change_while_blocked, lease=4)
gevent.sleep(0)
print(change_while_blocked(), job.get().value, gevent.wait(timeout=30))
"""
    assert run(program, server, event) == "0 0 True"


def test_exception_from_a_signal_handler_loses_no_wake_up(server, event):
    program = """
signals, woken = [KeyboardInterrupt], gevent.event.Event()
def wake():
    if signals:
        raise signals.pop()
    woken.set()
gevent.get_hub().exception_stream = None
warifu._gevent._own_mailbox().post(wake)
try:
    woken.wait(30)
except KeyboardInterrupt:
    print(woken.wait(30))
"""
    assert run(program, server, event) == "True"


def test_forked_child_is_woken_by_its_own_threads(server, event):
    """gunicorn forks its workers after it has loaded the application."""
    program = """
deliver(0, lambda _: 0)
while len(os.listdir("/proc/self/task")) > 1:  # Python warns about a fork with threads
    time.sleep(0.1)
if child := os.fork():
    os.waitpid(child, 0)
with gevent.Timeout(30):
    print(deliver(1, lambda _: "ran").replayed)
"""
    assert run(program, server, event).split() == ["False", "True"]


def test_greenlet_that_is_suspended_inside_a_lock_stalls_no_other(server, event):
    """The garbage collector can run a finalizer that does I/O at any point."""
    program = """
def collect(_):
    with client._engine()._lock:
        time.sleep(0.3)
deliver(0, lambda _: 0)
gevent.spawn(collect, None)
time.sleep(0.1)
print(deliver(1, lambda _: "ran").value)
"""
    assert run(program, server, event) == "ran"


def test_kept_error_is_collected_quietly_after_its_thread_has_ended(server, event):
    """The error refers to its connection pool, whose next connection stays open."""
    program = """
def attempt(number):
    try:
        return deliver(number, lambda _: 1)
    except warifu.WarifuError as error:
        return error
errors = [attempt(number) for number in range(5)]
time.sleep(3)
print(errors[0].kind, errors[-1].value)
del errors
import gc; gc.collect()
"""
    with TCPProxy("127.0.0.1", urlsplit(server.url).port) as proxy:
        accepted = itertools.count()
        proxy.verify_request = lambda *_: next(accepted) >= 3  # drops each try of the first claim
        assert run(program, server, event, f"http://127.0.0.1:{proxy.port}") == "UNAVAILABLE 1"


def test_steps_run_in_greenlets(server, held_event):
    program = """
from contextvars import copy_context
runs = []
def effect(number):
    time.sleep(0.01)
    runs.append(number)
    return number
def handler(grant):
    jobs = [gevent.spawn(copy_context().run, warifu.step, str(n), lambda n=n: effect(n), hold=True) for n in range(20)]
    total = sum(job.get() for job in jobs)
    if grant.attempt == 1:
        raise warifu.Retryable
    return total
try:
    deliver(0, handler)
except warifu.WarifuError as error:
    print(error.kind, deliver(0, handler).value, len(runs))
"""
    assert run(program, server, held_event) == "RELEASED 190 20"
