"""The client in a process that gevent has patched."""

import subprocess
import sys

from harness import ENV, TIMEOUT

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


def run(program, server, event):
    command = [sys.executable, "-c", PRELUDE + program, event.consumer, event.id]
    env = ENV | {"WARIFU_URL": server.url, "WARIFU_API_KEY": server.key}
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


def test_timeout_during_a_claim_frees_the_event_at_exit(server, held_event):
    program = """
with gevent.Timeout(0, False):
    deliver(0, lambda _: time.sleep(60), lease=300)
"""
    assert run(program, server, held_event) == ""
    assert run("print(deliver(0, lambda grant: grant.attempt).value)", server, held_event) == "2"
