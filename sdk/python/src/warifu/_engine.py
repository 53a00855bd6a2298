"""What a client's deliveries share within one process."""

import atexit
import os
import threading
import time
from collections import Counter, OrderedDict
from concurrent.futures import ThreadPoolExecutor

from warifu import _wire
from warifu._backlog import Backlog
from warifu._errors import WarifuError
from warifu._event import Event
from warifu._scheduler import Scheduler

_THREADS_MAX = 64
_KNOWN_MAX = 65_536
_POLICY_KEPT = 30
_open: dict[Engine, int] = {}  # with its process, because a child inherits this


class Engine:
    """A forked child has its own engine. It must not use its parent's connections, locks or reports."""

    def __init__(self, transport: _wire.Transport, timeout: float) -> None:
        self.transport, self.timeout = transport, timeout
        self.urgent = Scheduler(_THREADS_MAX)
        self.backlog = Backlog(transport, self.urgent, Scheduler(4))
        self.executor = ThreadPoolExecutor(_THREADS_MAX, "warifu")  # for AsyncClient
        self._changed = threading.Condition()
        self._deliveries: Counter[tuple[str, str]] = Counter()
        self._known: OrderedDict[int, None] = OrderedDict()  # hashes suffice, because a collision only fails closed
        self._hold_until: dict[str, float] = {}
        self._closed = False
        _open[self] = os.getpid()

    def enter(self, event: Event) -> bool:
        """Counts a delivery, and returns whether it may fail open: this client neither runs its event nor knows it."""
        key = event.consumer, event.id
        with self._changed:
            if self._closed:
                raise WarifuError("CLOSED", "the client is closed")
            if self.backlog.full:
                raise WarifuError("OVERLOADED", "too many earlier deliveries wait for the server")
            self._deliveries[key] += 1
            return self._deliveries[key] == 1 and hash(key) not in self._known

    def leave(self, event: Event, *, known: bool) -> None:
        key = event.consumer, event.id
        with self._changed:
            if known:
                self._known[hash(key)] = None
            if len(self._known) > _KNOWN_MAX:
                self._known.popitem(last=False)
            self._deliveries[key] -= 1
            if not self._deliveries[key]:
                del self._deliveries[key]
                self._changed.notify_all()

    def require_hold(self, consumer: str) -> None:
        """Under REGRANT, the server would grant a crashed attempt's event without any lookup."""
        if self._hold_until.get(consumer, 0) > time.monotonic():
            return
        policy = _wire.call(self.transport, "GetPolicy", {"consumer": consumer}).child("policy")
        if policy.enum("onLeaseLoss", "ON_LEASE_LOSS_") != "HOLD":
            raise WarifuError("PERMISSION_DENIED", f"recovery needs the consumer {consumer} to have the policy HOLD")
        self._hold_until[consumer] = time.monotonic() + _POLICY_KEPT

    def close(self) -> None:
        with self._changed:
            self._closed = True
            idle = self._changed.wait_for(lambda: not self._deliveries, self.timeout)
        self.backlog.drain(time.monotonic() + self.timeout)
        if idle:  # otherwise a handler may still need a thread and the exit handler
            self.executor.shutdown()
            _open.pop(self, None)
        self.transport.close()


@atexit.register
def close_all() -> None:
    for engine, pid in list(_open.items()):
        if pid == os.getpid():
            engine.close()
