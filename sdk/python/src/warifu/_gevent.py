"""Native threads in a process that gevent has patched. It never imports gevent first.

gevent turns threads into greenlets, which all stop while a handler blocks in a C library. Renewals must not.
A native thread must in turn take none of gevent's locks: a stopped greenlet may hold one, and they can hang across threads.
"""

import _thread
import logging
import sys
import time
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import cast

_application_mailboxes: dict[int, _Mailbox] = {}  # by each native thread's ID


def patched() -> bool:
    return "gevent.monkey" in sys.modules and bool(sys.modules["gevent.monkey"].is_anything_patched())


def original[T](module: str, name: str, patched_version: T) -> T:
    """`patched_version` only gives the type."""
    return cast(T, sys.modules["gevent.monkey"].get_original(module, name))


def thread_id() -> int:
    return original("_thread", "get_ident", _thread.get_ident)()


class Lock:
    """A native lock whose waiter lets other greenlets run. A finalizer that does I/O can suspend its holder."""

    def __init__(self) -> None:
        self._lock = original("_thread", "allocate_lock", _thread.allocate_lock)()

    def __enter__(self) -> None:
        while not self._lock.acquire(timeout=0.02):
            time.sleep(0.001)

    def __exit__(self, *_: object) -> None:
        self._lock.release()


class _Mailbox:
    """Runs other threads' callbacks in the hub of the thread that has created it.

    gevent's `run_callback_threadsafe` changes the loop's reference count, which libev changes without the interpreter lock.
    After a lost update, the loop ends although greenlets are waiting. An async watcher's `send` leaves the count alone.
    """

    def __init__(self) -> None:
        self._callbacks: deque[Callable[[], object]] = deque()
        loop = sys.modules["gevent"].get_hub().loop
        self._watcher = loop.async_(ref=False)
        self._watcher.start(loop.run_callback, self._deliver)  # indirect, because libuv's loop stops a watcher that raises

    def post(self, callback: Callable[[], object]) -> None:
        """The callback must not block. It runs again if a signal handler's exception interrupts it."""
        self._callbacks.append(callback)
        self._watcher.send()

    def _deliver(self) -> None:
        try:
            while self._callbacks:
                self._callbacks[0]()
                self._callbacks.popleft()
        finally:
            if self._callbacks:
                self._watcher.send()


def _own_mailbox() -> _Mailbox:
    hub = sys.modules["gevent"].get_hub()
    if not hasattr(hub, "warifu_mailbox"):  # an attribute, so that it ends with the hub
        hub.warifu_mailbox = _Mailbox()
    return cast(_Mailbox, hub.warifu_mailbox)


def start_thread(target: Callable[[], None]) -> None:
    gevent = sys.modules["gevent"]
    if not (mailbox := _application_mailboxes.get(thread_id())):
        mailbox = _own_mailbox()
        for name, logger in list(logging.root.manager.loggerDict.items()):
            if name.partition(".")[0] in ("warifu", "urllib3") and isinstance(logger, logging.Logger):
                logger.addFilter(_log_in_greenlet)

    def run() -> None:
        hub, _application_mailboxes[thread_id()] = gevent.get_hub(), mailbox
        try:
            target()
        finally:
            del _application_mailboxes[thread_id()]
            hub.destroy(destroy_loop=True)  # or its file descriptors would outlive the thread

    original("_thread", "start_new_thread", _thread.start_new_thread)(run, ())


def _log_in_greenlet(record: logging.LogRecord) -> bool:
    """Hands a native thread's record to the application's thread, because each log handler has a lock."""
    if mailbox := _application_mailboxes.get(thread_id()):
        mailbox.post(partial(sys.modules["gevent"].spawn, lambda: logging.getLogger(record.name).handle(record)))
    return not mailbox


def wait(subscribe: Callable[[Callable[[], object]], None], timeout: float) -> None:
    called = sys.modules["gevent"].event.Event()
    subscribe(partial(_own_mailbox().post, called.set))
    called.wait(timeout)
