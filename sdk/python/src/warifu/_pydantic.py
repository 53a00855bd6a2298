"""Converts pydantic's models, and the other types that only pydantic knows. No standard result imports it."""

from functools import lru_cache
from typing import TYPE_CHECKING, Literal, TypeGuard

if TYPE_CHECKING:
    from pydantic import BaseModel, TypeAdapter


def is_model(kind: type) -> bool:
    """It is also true for pydantic's dataclasses."""
    return hasattr(kind, "__pydantic_validator__")


def is_constructible(kind: type) -> TypeGuard[type[BaseModel]]:
    """Whether its field values alone make a model. One that SQLAlchemy maps also needs its constructor."""
    return hasattr(kind, "model_construct") and not hasattr(kind, "__mapper__")


def is_url(kind: type) -> bool:
    return kind.__module__ == "pydantic.networks" and kind.__name__.endswith(("Url", "Dsn"))


def url(name: str, text: str) -> object:
    try:
        from pydantic import networks
    except ImportError:
        return text
    if not is_url(kind := getattr(networks, name)):
        raise TypeError(f"{name} is not a URL type")
    return kind(text)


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
    """Returns the values of a model's fields, extra fields and private attributes."""
    fields = {name: getattr(model, name, None) for name in getattr(type(model), "__pydantic_fields__", ())}
    return fields | (getattr(model, "__pydantic_extra__", None) or {}) | (getattr(model, "__pydantic_private__", None) or {})


def fields_set(model: object) -> set[str]:
    """Returns the model's own set, not a copy."""
    return getattr(model, "__pydantic_fields_set__", set())


def field_values(kind: type[BaseModel], model: object) -> object:
    """Leaves out what the application keeps out of every serialization."""
    hidden = {name for name, field in kind.model_fields.items() if field.exclude} | kind.__private_attributes__.keys()
    values = {name: value for name, value in state(model).items() if name not in hidden}
    return values["root"] if kind.__pydantic_root_model__ else values


def construct(kind: type[BaseModel], name: str, values: dict[str, object], unset: frozenset[str]) -> object:
    """Builds a model without its validators. `name` is the stored class, which may be `Page` for `Page[Line]`."""
    origin = kind.__pydantic_generic_metadata__["origin"]
    if origin and origin.__name__ == name:
        kind = origin
    elif kind.__pydantic_generic_metadata__["parameters"] and name != kind.__name__:
        raise TypeError(f"the annotation lacks the type arguments of {name}")
    if missing := [key for key, field in kind.model_fields.items() if field.is_required() and key not in values]:
        raise TypeError(f"{kind.__name__} needs the fields {missing}")
    model = kind.model_construct(_fields_set=values.keys() ^ unset, **values)
    vars(model).update({key: values[key] for key in kind.model_fields if key in values})  # model_post_init may change them
    return model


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
