"""Native threads in a process that gevent has patched. It never imports gevent first.

gevent turns threads into greenlets, which all stop while a handler blocks in a C library. Renewals must not.
A native thread must in turn take none of gevent's locks: a stopped greenlet may hold one, and they can hang across threads.
"""

import _thread
import logging
import sys
import time
from collections.abc import Callable
from functools import partial
from typing import cast

# By each native thread's ID, the function that spawns a greenlet on the application's thread.
_spawners: dict[int, Callable[..., object]] = {}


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


def start_thread(target: Callable[[], None]) -> None:
    gevent = sys.modules["gevent"]
    if not (spawn := _spawners.get(thread_id())):
        spawn = partial(gevent.get_hub().loop.run_callback_threadsafe, gevent.spawn)
        for name, logger in list(logging.root.manager.loggerDict.items()):
            if name.partition(".")[0] in ("warifu", "urllib3") and isinstance(logger, logging.Logger):
                logger.addFilter(_log_in_greenlet)

    def run() -> None:
        hub, _spawners[thread_id()] = gevent.get_hub(), spawn
        try:
            target()
        finally:
            del _spawners[thread_id()]
            hub.destroy(destroy_loop=True)  # or its file descriptors would outlive the thread

    original("_thread", "start_new_thread", _thread.start_new_thread)(run, ())


def _log_in_greenlet(record: logging.LogRecord) -> bool:
    """Hands a native thread's record to the application's thread, because each log handler has a lock."""
    if spawn := _spawners.get(thread_id()):
        spawn(lambda: logging.getLogger(record.name).handle(record))
    return not spawn


def wait(subscribe: Callable[[Callable[[], object]], None], timeout: float) -> None:
    gevent = sys.modules["gevent"]
    called, loop = gevent.event.Event(), gevent.get_hub().loop
    subscribe(lambda: loop.run_callback_threadsafe(called.set))
    called.wait(timeout)
