"""Threads of the operating system, also under gevent.

gevent turns threads into greenlets, which all stop while a handler blocks in a C library. Renewals must not.
"""

import _thread
import queue
import sys
import threading
from collections.abc import Callable
from contextlib import AbstractContextManager
from contextvars import Context
from typing import cast

from warifu._errors import WarifuError

IDLE_MAX = 1  # the seconds after which an idle thread ends, so that it keeps no dropped client alive


def green() -> bool:
    """Whether gevent has patched this process."""
    return "gevent.monkey" in sys.modules and bool(sys.modules["gevent.monkey"].is_anything_patched())


def _unpatched[T](module: str, name: str, current: T) -> T:
    return cast(T, sys.modules["gevent.monkey"].get_original(module, name)) if green() else current


def new_lock() -> AbstractContextManager[object]:
    """Its holder must not log, sleep or do I/O. Another greenlet could then wait for it, and block the thread for good."""
    return _unpatched("_thread", "allocate_lock", _thread.allocate_lock)()


def new_doorbell() -> queue.SimpleQueue[None]:
    """Any thread can ring it with `put`. Only a thread from `start` may wait for it."""
    return _unpatched("queue", "SimpleQueue", queue.SimpleQueue)()


def socket_owner() -> int | None:
    """Under gevent, a socket works only on the thread that opened it. Otherwise it has no owner."""
    return _unpatched("_thread", "get_ident", _thread.get_ident)() if green() else None


def start(target: Callable[[], None]) -> None:
    """Starts a thread that delays no exit."""
    try:
        if green():
            _unpatched("_thread", "start_new_thread", _thread.start_new_thread)(_run_with_hub, (target,))
        else:
            threading.Thread(target=target, name="warifu", daemon=True, context=Context()).start()
    except RuntimeError as cause:
        raise WarifuError("OVERLOADED", f"cannot start a background thread: {cause}") from cause


def _run_with_hub(target: Callable[[], None]) -> None:
    hub = sys.modules["gevent"].get_hub()
    try:
        target()
    finally:
        hub.destroy(destroy_loop=True)  # or its file descriptors would outlive the thread


def wait(subscribe: Callable[[Callable[[], object]], None], timeout: float) -> bool:
    """Blocks the calling thread or greenlet until any thread calls the function that `subscribe` gets."""
    called = threading.Event()
    if green():
        gevent = sys.modules["gevent"]
        called, loop = gevent.event.Event(), gevent.get_hub().loop
        subscribe(lambda: loop.run_callback_threadsafe(called.set))
    else:
        subscribe(called.set)
    return called.wait(timeout)
