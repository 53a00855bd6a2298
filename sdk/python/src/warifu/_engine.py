"""What a client's deliveries share within one process."""

import asyncio
import atexit
import os
import time
from collections import Counter, OrderedDict
from weakref import WeakSet

from warifu import _flow, _gevent, _threads
from warifu._backlog import Backlog
from warifu._calls import Transport
from warifu._errors import WarifuError
from warifu._event import Event
from warifu._flow import Background, Flow
from warifu._loop import LoopState
from warifu._step_unsaved import UnsavedSteps

_KNOWN_MAX = 65_536
_POLICY_KEPT = 30
_UNBATCHED_MAX = 4  # for so few deliveries, the switches to another thread cost more than a batch saves
_open: WeakSet[Engine] = WeakSet()  # weak, so that a dropped client's sockets are closed


class Engine:
    """A forked child has its own engine. It must not use its parent's connections, locks or reports."""

    def __init__(self, transport: Transport, timeout: float) -> None:
        self.timeout, self.pid = timeout, os.getpid()
        self.background = Background(transport, timeout)
        self.backlog = Backlog(self.background)
        self.unsaved_steps = UnsavedSteps()
        self.loops: dict[asyncio.AbstractEventLoop, LoopState] = {}  # those with a delivery of an AsyncClient
        self._transport = transport
        self._lock = _threads.new_lock()
        self._deliveries: Counter[tuple[str, str]] = Counter()
        self._known: OrderedDict[int, None] = OrderedDict()  # hashes suffice, because a collision only fails closed
        self._hold_until: dict[str, float] = {}
        self._closed = False
        _open.add(self)

    @property
    def batching(self) -> bool:
        """Whether a blocking caller leaves its calls to the background. Another greenlet could block a greenlet's call."""
        return len(self._deliveries) > _UNBATCHED_MAX or _gevent.patched()

    def run[T](self, flow: Flow[T]) -> T:
        return self.background.start(flow).wait() if self.batching else self.run_here(flow)

    def run_here[T](self, flow: Flow[T]) -> T:
        return _flow.run_here(flow, self._transport)

    def enter(self, event: Event) -> bool:
        """Counts a delivery, and returns whether it may fail open: this client neither runs its event nor knows it."""
        key = event.consumer, event.id
        with self._lock:
            if self._closed:
                raise WarifuError("CLOSED", "the client is closed")
            if self.backlog.full:
                raise WarifuError("OVERLOADED", "too many earlier deliveries wait for the server")
            self._deliveries[key] += 1
            return self._deliveries[key] == 1 and hash(key) not in self._known

    def leave(self, event: Event, *, known: bool) -> None:
        key = event.consumer, event.id
        with self._lock:
            if known:
                self._known[hash(key)] = None
            if len(self._known) > _KNOWN_MAX:
                self._known.popitem(last=False)
            self._deliveries[key] -= 1
            if not self._deliveries[key]:
                del self._deliveries[key]

    def require_hold(self, consumer: str) -> Flow[None]:
        """Under REGRANT, the server would grant a crashed attempt's event without any lookup."""
        if self._hold_until.get(consumer, 0) > time.monotonic():
            return
        policy = (yield from _flow.call("GetPolicy", {"consumer": consumer})).child("policy")
        if policy.enum("onLeaseLoss", "ON_LEASE_LOSS_") != "HOLD":
            raise WarifuError("PERMISSION_DENIED", f"recovery needs the consumer {consumer} to have the policy HOLD")
        self._hold_until[consumer] = time.monotonic() + _POLICY_KEPT

    def close(self) -> None:
        with self._lock:
            self._closed = True
        deadline = time.monotonic() + self.timeout
        while self._deliveries and time.monotonic() < deadline:
            time.sleep(0.01)
        idle = not self._deliveries
        self.backlog.drain(time.monotonic() + self.timeout)
        if idle:  # otherwise a handler's completion may still need the exit handler
            _open.discard(self)
        self._transport.close()


@atexit.register
def close_all() -> None:
    for engine in list(_open):
        if engine.pid == os.getpid():  # a child inherits its parent's engines
            engine.close()
