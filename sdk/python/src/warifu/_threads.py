"""The threads and locks of a client. They belong to the operating system, also under gevent."""

import queue
import threading
from collections.abc import Callable
from contextlib import AbstractContextManager
from contextvars import Context

from warifu import _gevent
from warifu._errors import WarifuError

IDLE_MAX = 1  # the seconds after which an idle thread ends, so that it keeps no dropped client alive


def new_lock() -> AbstractContextManager[object]:
    return _gevent.Lock() if _gevent.patched() else threading.Lock()


def new_doorbell() -> queue.SimpleQueue[None]:
    """Any thread can ring it with `put`. Only a thread from `start` may wait for it."""
    return _gevent.original("queue", "SimpleQueue", queue.SimpleQueue)() if _gevent.patched() else queue.SimpleQueue()


def socket_owner() -> int | None:
    """Under gevent, a socket works only on the thread that opened it. Otherwise it has no owner."""
    return _gevent.thread_id() if _gevent.patched() else None


def start(target: Callable[[], None]) -> None:
    """Starts a thread that delays no exit."""
    try:
        if _gevent.patched():
            _gevent.start_thread(target)
        else:
            threading.Thread(target=target, name="warifu", daemon=True, context=Context()).start()
    except RuntimeError as cause:
        raise WarifuError("OVERLOADED", f"cannot start a background thread: {cause}; raise the process's thread limit") from cause


def wait(subscribe: Callable[[Callable[[], object]], None], timeout: float) -> None:
    """Blocks the calling thread or greenlet until any thread calls the function that `subscribe` gets."""
    if _gevent.patched():
        _gevent.wait(subscribe, timeout)
    else:
        called = threading.Event()
        subscribe(called.set)
        called.wait(timeout)
