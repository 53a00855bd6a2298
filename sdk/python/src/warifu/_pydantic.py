"""Converts pydantic's models, and the other types that only pydantic knows. No standard result imports it."""

from functools import lru_cache
from typing import TYPE_CHECKING, Literal

if TYPE_CHECKING:
    from pydantic import TypeAdapter


def is_model(kind: type) -> bool:
    """It is also true for pydantic's dataclasses."""
    return hasattr(kind, "__pydantic_validator__")


def check(kind: type) -> None:
    """Raises TypeError if pydantic cannot read back what it writes for this class."""
    adapter = _adapter(kind)
    if adapter.pydantic_complete:  # otherwise it names a class that is not yet defined
        _check_schema(adapter.core_schema, serialized=False)


def dump(value: object, mode: Literal["python", "json"]) -> object:
    """It writes the fields' names, because an alias may apply only to reading or only to writing."""
    kind: type = type(value)
    return _adapter(kind).dump_python(value, mode=mode, by_alias=False, round_trip=True, warnings=False)


def load(kind: type, data: object) -> object:
    return _adapter(kind).validate_python(data, strict=False, by_name=True)


def state(model: object) -> dict[str, object]:
    """Returns all that a model's == compares."""
    names = [*getattr(type(model), "__pydantic_fields__", ()), "__pydantic_extra__", "__pydantic_private__"]
    return {name: getattr(model, name, None) for name in names}


@lru_cache(1024)
def _adapter(kind: type) -> TypeAdapter[object]:
    try:
        import pydantic
    except ImportError:
        raise TypeError(f"{kind.__name__} is not a dataclass or a supported standard type") from None
    try:
        return pydantic.TypeAdapter(kind)
    except pydantic.PydanticUserError as cause:
        raise TypeError(f"{kind.__name__} is not a dataclass or a type that pydantic supports") from cause


def _check_schema(schema: object, *, serialized: bool) -> None:
    if isinstance(schema, list | tuple):
        for part in schema:
            _check_schema(part, serialized=serialized)
    if not isinstance(schema, dict):
        return
    if schema.get("serialization_exclude") is True and schema["schema"]["type"] != "default":
        raise TypeError("a required field is excluded from serialization")
    if isinstance(serializer := schema.get("serialization"), dict) and "function" in serializer:
        if not getattr(serializer["function"], "__module__", "").startswith("pydantic"):
            return  # the application says how to write this part
        serialized = True
    if schema.get("type") == "is-instance" and hasattr(schema["cls"], "get_secret_value"):
        raise TypeError("a secret would be either stored in the clear or replayed as asterisks")
    if schema.get("type") in ("is-instance", "is-subclass", "callable", "generator") and not serialized:
        raise TypeError(f"pydantic cannot write and read a field of the type {schema.get('cls', schema['type'])}")
    _check_schema([part for key, part in schema.items() if key not in ("metadata", "default")], serialized=serialized)
