"""Keeps records from counting before their handler has finished, although they are inserted as succeeded."""

from collections.abc import AsyncIterator, Container
from contextlib import asynccontextmanager

from warifu._databases import Block

# PostgreSQL evaluates a held cursor when its transaction commits. This one then fails, which turns every kind of commit into a
# rollback. Rolling back to the savepoint closes it.
_FORBID_COMMIT = """DECLARE {name} CURSOR WITH HOLD FOR
SELECT current_setting('Warifu refused this commit, because an inbox handler has not finished')"""
_COUNT = "SELECT count(*)::TEXT FROM pg_cursors WHERE starts_with(name, CAST(%(prefix)s AS TEXT))"
_PREFIX = "warifu_no_commit_"

# By the ID of a driver's connection, the table and keys of each open guard. A handler can apply another event.
_open: dict[int, list[tuple[str, Container[str]]]] = {}


@asynccontextmanager
async def guard(block: Block, table: str = "", keys: Container[str] = ()) -> AsyncIterator[None]:
    """Forbids commits. Its end fails if the block's savepoint was rolled back. After an exception, roll that back."""
    guards = _open.setdefault(id(block.driver), [])
    name = f"{_PREFIX}{len(guards)}"
    guards.append((table, keys))
    try:
        await block.query(_FORBID_COMMIT.format(name=name), {})
        yield
        await block.query(f"CLOSE {name}", {})
    finally:
        guards.pop()
        if not guards:
            del _open[id(block.driver)]


def is_unfinished(block: Block, table: str, key: str) -> bool:
    """Whether the record belongs to a call whose handler has made this one."""
    return any(guarded == table and key in keys for guarded, keys in _open.get(id(block.driver), ()))


async def is_intact(block: Block) -> bool:
    """Whether the transaction takes statements, and has exactly the open guards' savepoints left to roll back."""
    try:
        ((count,),) = await block.query(_COUNT, {"prefix": _PREFIX})
    except Exception:
        return False
    return int(count) == len(_open[id(block.driver)])
