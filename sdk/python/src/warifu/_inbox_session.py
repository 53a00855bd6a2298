"""Keeps a SQLAlchemy session from showing a batch handler what a rolled-back run has read."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from sqlalchemy.orm import Session


@contextmanager
def expiring_on_error(session: Session | None) -> Iterator[None]:
    """Expires the objects that a failing block has loaded or refreshed. SQLAlchemy expires only those that it has changed.

    The others stay loaded, because an async session cannot reload an attribute when it is read.
    """
    if session is None:
        yield
        return
    before = {state: dict(state.dict) for state in session.identity_map.all_states()}
    try:
        yield
    except Exception:
        for state in session.identity_map.all_states():
            if not _is_same(before.get(state, {}), state.dict) and (loaded := state.obj()) is not None:
                session.expire(loaded)
        raise


def _is_same(before: Mapping[str, object], after: Mapping[str, object]) -> bool:
    return before.keys() == after.keys() and all(value is after[name] for name, value in before.items())
