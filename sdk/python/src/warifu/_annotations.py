"""Turns a type annotation into a builder, which makes a value of that type from a stored tree."""

import dataclasses
import inspect
import json
import typing
from annotationlib import Format, ForwardRef, get_annotations
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from decimal import Decimal
from enum import Enum
from functools import cache
from types import NoneType
from typing import TYPE_CHECKING, Annotated, Literal, NewType, TypeAliasType, TypeVar, Union, get_args, get_origin

from warifu import _pydantic
from warifu._tagged import PARSERS, Instance, without_classes
from warifu._values import check_not_mapped

if TYPE_CHECKING:
    from pydantic import BaseModel

type Builder = Callable[[object], object]
"""Raises an exception if the tree does not fit the type."""

_QUALIFIERS = (Annotated, typing.Required, typing.NotRequired, typing.ReadOnly, typing.Final)
_SCALARS: tuple[type, ...] = (str, bool, int, NoneType, *PARSERS)
_SEQUENCES = (list, tuple, set, frozenset)


@dataclasses.dataclass(frozen=True)
class Scope:
    """Where an annotation was written."""

    owner: object  # the function, class or alias whose names a string can use
    variables: Mapping[object, Builder] = dataclasses.field(default_factory=dict)  # by type variable
    enclosing: frozenset[object] = frozenset()  # the classes and aliases whose builders are being made

    def builder(self, annotation: object) -> Builder:
        """Raises TypeError if values of the type cannot be stored."""
        origin, arguments = get_origin(annotation) or annotation, get_args(annotation)
        if isinstance(annotation, str | ForwardRef):
            return self._reference(annotation)
        if origin in _QUALIFIERS and arguments:
            return self.builder(arguments[0])
        if origin is Union:
            return _union([self.builder(member) for member in arguments])
        if origin is Literal:
            return _literal(arguments)
        if isinstance(origin, NewType):
            return self.builder(origin.__supertype__)
        if isinstance(origin, TypeVar):
            return self.variables.get(origin, without_classes)
        if isinstance(origin, TypeAliasType):
            return self._definition(origin, arguments, lambda scope: scope._alias(origin))
        if origin is None or isinstance(origin, type):
            return self._class(origin or NoneType, arguments)
        return without_classes  # a form that names no class, such as Self or NoReturn

    def _reference(self, annotation: str | ForwardRef) -> Builder:
        """A name may be defined before the first call. One that exists only for type checkers allows any type."""
        reference = ForwardRef(annotation, owner=self.owner) if isinstance(annotation, str) else annotation

        def evaluate() -> object:
            try:
                return reference.evaluate(owner=self.owner, format=Format.FORWARDREF)
            except Exception:  # Python does not require a valid expression
                return reference

        def resolve() -> Builder:
            return without_classes if isinstance(found := evaluate(), ForwardRef) else self.builder(found)

        return _deferred(resolve) if isinstance(found := evaluate(), ForwardRef) else self.builder(found)

    def _alias(self, alias: TypeAliasType) -> Builder:
        try:
            return self.builder(alias.__value__)
        except NameError:
            return self._reference(alias.evaluate_value(Format.STRING))

    def _definition(self, owner: object, arguments: tuple[object, ...], make: Callable[[Scope], Builder]) -> Builder:
        """Enters a class or an alias, which may be generic or recursive."""
        variables = dict(zip(getattr(owner, "__parameters__", ()), map(self.builder, arguments), strict=False))
        scope = Scope(owner, variables, self.enclosing | {owner})
        return _deferred(lambda: make(scope)) if owner in self.enclosing else make(scope)

    def _class(self, kind: type, arguments: tuple[object, ...]) -> Builder:
        if issubclass(kind, Enum):
            return lambda tree: kind(without_classes(tree))
        if _pydantic.is_model(kind) or dataclasses.is_dataclass(kind):
            return self._with_subclasses(kind, arguments)
        if issubclass(kind, dict) and hasattr(kind, "__required_keys__"):
            return self._definition(kind, arguments, lambda scope: _typed_dict(kind.__required_keys__, scope._fields(kind)))
        if issubclass(kind, tuple) and hasattr(kind, "_fields"):
            return self._definition(kind, arguments, lambda scope: _named_tuple(kind, kind._fields, scope._fields(kind)))
        if kind.__name__ == "Any" or typing.is_protocol(kind) or (kind is not int and issubclass(int, kind)):
            return without_classes  # it names no particular class, like object or Number
        if issubclass(kind, Awaitable):  # AsyncClient stores what it yields
            return self.builder(arguments[-1]) if arguments else without_classes
        if issubclass(kind, _SCALARS):
            return _scalar(kind)
        return self._container(kind, arguments) or _through_pydantic(kind)

    def _container(self, kind: type, arguments: tuple[object, ...]) -> Builder | None:
        if issubclass(kind, dict) or (issubclass(kind, Mapping) and issubclass(dict, kind)):
            key, item, *_ = *map(self.builder, arguments), without_classes, without_classes
            return _mapping(kind, key, item)
        if kind is tuple and arguments and arguments[-1] is not ...:
            items = [self.builder(argument) for argument in arguments]
            return lambda tree: tuple(build(item) for build, item in zip(items, _expect(tree, list, tuple), strict=True))
        if issubclass(kind, _SEQUENCES) or any(issubclass(sequence, kind) for sequence in _SEQUENCES):
            return _sequence(kind, self.builder(arguments[0]) if arguments else without_classes)
        return None

    def _with_subclasses(self, base: type, arguments: tuple[object, ...]) -> Builder:
        @cache
        def builder(kind: type) -> Builder:
            if _pydantic.is_constructible(kind):
                return _model(kind)
            if _pydantic.is_model(kind):
                return _through_pydantic(kind)
            check_not_mapped(kind)
            return self._definition(kind, arguments, lambda scope: _dataclass(kind, scope._fields(kind)))

        builder(base)
        return lambda tree: builder((isinstance(tree, Instance) and _subclass(base, tree.name)) or base)(tree)

    def _fields(self, kind: type) -> dict[str, Builder]:
        annotations = {
            name: (base, annotation)
            for base in reversed(kind.__mro__)
            for name, annotation in get_annotations(base, format=Format.FORWARDREF).items()
        }
        names = [field.name for field in dataclasses.fields(kind)] if dataclasses.is_dataclass(kind) else annotations
        return {name: dataclasses.replace(self, owner=annotations[name][0]).builder(annotations[name][1]) for name in names}


def _deferred(make: Callable[[], Builder]) -> Builder:
    once = cache(make)
    return lambda tree: once()(tree)


def _expect[T](tree: object, *kinds: type[T]) -> T:
    data = tree.data if isinstance(tree, Instance) else tree
    if not isinstance(data, kinds):
        raise TypeError(f"expected {kinds[0].__name__}, but found {type(data).__name__}")
    return data


def _subclass(base: type, name: str) -> type | None:
    if base.__name__ == name:
        return base
    children: list[type] = base.__subclasses__()
    return next(filter(None, (_subclass(child, name) for child in children)), None)


def _through_pydantic(kind: type) -> Builder:
    _pydantic.check(kind)

    def build(tree: object) -> object:
        value = _pydantic.load(kind, without_classes(tree))
        if isinstance(tree, Instance):
            _pydantic.fields_set(value).symmetric_difference_update(tree.unset)
        return value

    return build


def _model(kind: type[BaseModel]) -> Builder:
    validate = _through_pydantic(kind)

    @cache
    def builder(name: str) -> Builder:
        kind.model_rebuild(raise_errors=False)  # it resolves the names that were defined after the model
        return Scope(kind).builder(kind.model_fields[name].annotation if name in kind.model_fields else object)

    def field(name: str, tree: object) -> object:
        """A validator may return another type than the field's annotation. The tags alone restore the standard ones."""
        if not isinstance(tree, (Instance, dict, *_SEQUENCES)):
            return tree
        try:
            return builder(name if name in kind.model_fields else "")(tree)
        except Exception as cause:
            if without_classes(tree) == tree:
                return tree
            raise TypeError(f"{kind.__name__}.{name}: {cause}") from cause

    def build(tree: object) -> object:
        if not (isinstance(tree, Instance) and tree.by_fields):
            return validate(tree)
        data = {"root": tree.data} if kind.__pydantic_root_model__ else _expect(tree, dict)
        return _pydantic.construct(kind, tree.name, {name: field(name, item) for name, item in data.items()}, tree.unset)

    return build


def _union(members: list[Builder]) -> Builder:
    def build(tree: object) -> object:
        fits = []
        for member in members:
            with suppress(Exception):
                fits.append(value := member(tree))
                if type(value).__name__ == (tree.name if isinstance(tree, Instance) else type(tree).__name__):
                    return value
        if not fits or (len(fits) > 1 and isinstance(tree, Instance)):
            raise TypeError(f"{len(fits)} members of a union fit")
        return fits[0]

    return build


def _literal(values: tuple[object, ...]) -> Builder:
    by_data = {value.value if isinstance(value, Enum) else value: value for value in values}
    return lambda tree: by_data[without_classes(tree)]


def _scalar(kind: type) -> Builder:
    base = next(base for base in _SCALARS if issubclass(kind, base))

    def build(tree: object) -> object:
        data = without_classes(tree)
        if base is float and isinstance(data, int):
            return data
        if base in PARSERS and (isinstance(data, str) or (base is Decimal and isinstance(data, int | float))):
            data = PARSERS[base](str(data))  # a result without tags
        data = _expect(data, base)
        return data if kind is base else kind(data)

    return build


def _mapping(kind: type, build_key: Builder, build_item: Builder) -> Builder:
    def key_of(tree: object) -> object:
        try:
            return build_key(tree)
        except Exception:  # a result without tags has a number as its text
            return build_key(json.loads(_expect(tree, str)))

    def build(tree: object) -> object:
        items = {key_of(key): build_item(item) for key, item in _expect(tree, dict).items()}
        with suppress(TypeError):  # an abstract class, or one that takes other arguments, such as defaultdict
            return kind(items)
        return items

    return build


def _sequence(kind: type, build_item: Builder) -> Builder:
    """An abstract class, such as Sequence, keeps the stored type."""

    def build(tree: object) -> object:
        items = _expect(tree, *_SEQUENCES)
        make: type = kind if issubclass(kind, _SEQUENCES) else type(items)
        return make([build_item(item) for item in items])

    return build


def _typed_dict(required: frozenset[str], fields: Mapping[str, Builder]) -> Builder:
    def build(tree: object) -> object:
        data = _expect(tree, dict)
        if missing := required - data.keys():
            raise TypeError(f"missing keys: {sorted(missing)}")
        return {key: fields.get(key, without_classes)(item) for key, item in data.items()}

    return build


def _named_tuple(kind: type, names: tuple[str, ...], fields: Mapping[str, Builder]) -> Builder:
    builders = [fields.get(name, without_classes) for name in names]
    return lambda tree: kind(*(build(item) for build, item in zip(builders, _expect(tree, list, tuple), strict=True)))


def _dataclass(kind: type, fields: Mapping[str, Builder]) -> Builder:
    parameters = inspect.signature(kind, annotation_format=Format.FORWARDREF).parameters
    for name, parameter in parameters.items():
        if name not in fields and parameter.default is parameter.empty:
            raise TypeError(f"{kind.__name__} needs the argument {name}, which is not a field")

    def build(tree: object) -> object:
        values = {name: fields[name](item) for name, item in _expect(tree, dict).items() if name in fields}
        instance = kind(**{name: value for name, value in values.items() if name in parameters})
        for name, value in values.items():  # __post_init__ may have changed a field again
            object.__setattr__(instance, name, value)
        if isinstance(tree, Instance) and hasattr(instance, "__dict__"):  # attributes that are not fields
            vars(instance).update(
                {name: without_classes(item) for name, item in _expect(tree, dict).items() if name not in fields}
            )
        return instance

    return build
