"""Keeps an inbox handler from ending the application's transaction, and fails a handler that has tried."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import NoReturn

_IDLE = 0  # libpq's PQTRANS_IDLE


class Watch(ExitStack):
    """A block that raises if it has refused something, even if the handler caught that refusal and skipped some writes."""

    def __init__(
        self, driver: object, *, closed: Callable[[], bool] = lambda: False, discard: Callable[[], object] = lambda: None
    ) -> None:
        """`driver` is the driver's connection, inside a transaction.

        The others are for a library above the driver. `closed` tells whether it has given that connection back to its pool.
        `discard` makes it drop a connection whose transaction has ended without its knowledge.
        """
        super().__init__()
        self._driver, self._closed, self._discard = driver, closed, discard
        self._refusal: RuntimeError | None = None
        self.push(self._judge)
        if start_query := getattr(driver, "_start_query", None):  # psycopg 3 has no public hook, but every cursor calls this

            def checked_start() -> object:
                self.before_statement()
                return start_query()

            self.enter_context(_shadow(driver, "_start_query", checked_start))

    def forbid(self, target: object, *methods: str) -> None:
        """Refuses these methods of one object. The libraries have no hook that runs before they change their own state."""
        for method in methods:
            self.enter_context(_shadow(target, method, self._refuse))

    def before_statement(self, *_: object) -> None:
        """Refuses a statement after the transaction has ended, because it could be committed without the earlier ones."""
        if self._ended():
            self._refuse()

    def _ended(self) -> bool:
        return not self._closed() and is_idle(self._driver)

    def _refuse(self, *_: object, **__: object) -> NoReturn:
        self._refusal = self._refusal or RuntimeError(
            "an inbox handler must not commit, roll back or close its transaction, so its writes are undone; "
            "use flush or a savepoint in the handler, and commit after the inbox has returned"
        )
        raise self._refusal

    def _judge(self, _: object, error: BaseException | None, __: object) -> None:
        if ended := self._ended():
            self._discard()
        interrupted = error is not None and not isinstance(error, Exception)  # a cancellation must stay one
        if (ended or self._closed() or self._refusal) and not interrupted:
            self._refuse()


def is_idle(driver: object) -> bool:
    """Whether an open connection of psycopg, psycopg2 or asyncpg is outside a transaction. It sends nothing."""
    if hasattr(driver, "is_in_transaction") and hasattr(driver, "is_closed"):
        return not driver.is_closed() and not driver.is_in_transaction()
    return getattr(getattr(driver, "info", None), "transaction_status", None) == _IDLE


@contextmanager
def _shadow(target: object, name: str, replacement: object) -> Iterator[None]:
    attributes = vars(target)
    outer = attributes.get(name)  # a handler can apply another event
    attributes[name] = replacement
    try:
        yield
    finally:
        if outer is None:
            attributes.pop(name, None)
        else:
            attributes[name] = outer
