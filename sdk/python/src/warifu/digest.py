"""Fingerprints of an event's content. They equal those of the Go and TypeScript SDKs."""

import hashlib
import re
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import permutations

from warifu._canonical import DigestError, Json, parse, serialize
from warifu._event import Digest

__all__ = ["DigestError", "Scheme", "raw"]


@dataclass(frozen=True)
class Scheme:
    """Selects the JSON fields that count, by their pointers. Raise the version when you change the selection."""

    schema: str
    version: int
    include: Sequence[str] = ()  # required fields; without these and `optional`, the whole document counts
    optional: Sequence[str] = ()
    exclude: Sequence[str] = ()

    def __post_init__(self) -> None:
        kept = [*self.include, *self.optional]
        if not re.fullmatch(r"[A-Za-z0-9._-]+", self.schema) or self.version < 1 or len(self.name) > 64:
            raise ValueError(f"invalid scheme name {self.name!r}")
        if not all(re.fullmatch(r"/([^~]|~[01])*", pointer) for pointer in [*kept, *self.exclude]):
            raise ValueError("each selection must be a list of JSON pointers, such as ['/amount']")
        if any(f"{a}/".startswith(f"{b}/") for a, b in [*permutations(kept, 2), *permutations(self.exclude, 2)]):
            raise ValueError("a pointer repeats or lies inside another")
        if kept and not all(any(inner.startswith(f"{outer}/") for outer in kept) for inner in self.exclude):
            raise ValueError("an excluded pointer must lie inside an included one")

    @property
    def name(self) -> str:
        return f"jcs-sha256/{self.schema}.v{self.version}"

    def digest(self, body: bytes | str) -> Digest:
        """Takes the JSON text of a message. Raises DigestError if it has no digest."""
        document = parse(body.encode(errors="surrogatepass") if isinstance(body, str) else body)
        if self.include or self.optional:
            document = self._select(document)
        for pointer in self.exclude:
            parent, name = _locate(document, pointer)
            parent.pop(name, None)
        return Digest(self.name, hashlib.sha256(serialize(document)).digest())

    def _select(self, document: Json) -> Json:
        selected: dict[str, Json] = {}
        for pointer in [*self.include, *self.optional]:
            parent, name = _locate(document, pointer)
            if name in parent:
                _locate(selected, pointer, create=True)[0][name] = parent[name]
            elif pointer in self.include:
                raise DigestError("MISSING", pointer)
        if not selected:
            raise DigestError("MISSING", "")
        return selected


def raw(body: bytes) -> Digest:
    """Returns the digest of a body that is not JSON."""
    return Digest("raw-sha256", hashlib.sha256(body).digest())


def _locate(node: Json, pointer: str, *, create: bool = False) -> tuple[dict[str, Json], str]:
    """Returns the object that would hold the pointer's value, or an empty one, and the value's name."""
    *path, name = (part.replace("~1", "/").replace("~0", "~") for part in pointer.split("/")[1:])
    for step in path:
        if isinstance(node, dict):
            node = node.setdefault(step, {}) if create else node.get(step, {})
    if isinstance(node, list):
        raise DigestError("INTO_ARRAY", pointer)
    return node if isinstance(node, dict) else {}, name
