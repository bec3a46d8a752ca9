"""Relate pydantic models and secrets to the data that is written for them.

Invariant: only a model's declarations and attributes are read. Its validators and default factories never run again,
because they can have side effects, such as drawing the next ID.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import is_dataclass
from enum import Enum
from typing import Any, Final, NamedTuple

from blumfeld.testing.helpers import values
from blumfeld.testing.helpers.enums import without_enums

_Scalar = str | bytes | int | float | values.TextScalar | None
_MASK: Final = "**********"
_CONSTRUCTORS: Final = frozenset({"Decimal", "dict", "frozenset", "list", "set", "timedelta", "tuple"})
"""The names that a factory can use and still return a constant, as in `lambda: Decimal(0)`."""


class Child(NamedTuple):
    """An item of an object, with its key or index in the object's data. `field` is set for a model's field."""

    key: Any
    value: Any
    field: ModelField | None = None


class ModelField(NamedTuple):
    """A field of one model instance. `info` is pydantic's `FieldInfo`."""

    model: Any
    name: str
    info: Any

    def __str__(self) -> str:
        return f"{type(self.model).__name__}.{self.name}"

    @property
    def is_generated(self) -> bool:
        """Whether a default factory made the value, and may make another one for the next instance."""
        factory = self.info.default_factory
        if factory is None or self.name in self.model.model_fields_set:
            return False
        if isinstance(factory, type):  # `list` is a constant, and a nested model has its own generated fields
            is_structure = issubclass(factory, Collection) or hasattr(factory, "model_fields") or is_dataclass(factory)
            return not is_structure and factory.__module__ not in ("builtins", "decimal")
        code = getattr(factory, "__code__", None)
        is_literal = code is not None and not code.co_argcount and {*code.co_names, *code.co_freevars} <= _CONSTRUCTORS
        value = vars(self.model)[self.name]
        is_empty = isinstance(value, Collection) and len(value) == 0
        return not (is_literal or is_empty or isinstance(value, Enum | bool))

    @property
    def alias(self) -> Any:
        """The alias that the model reads, or else the one that it declares for the readers of its output."""
        return self.info.validation_alias or self.info.serialization_alias

    def is_read_from(self, key: str) -> bool:
        """Return whether the model's readers take this field from a key."""
        config, alias = self.model.model_config, self.alias
        if alias is None or config.get("validate_by_alias") is False:
            return key == self.name
        if key == self.name and (config.get("populate_by_name") or config.get("validate_by_name")):
            return True
        return any(getattr(choice, "path", [choice]) == [key] for choice in getattr(alias, "choices", [alias]))

    def is_lost_under(self, key: str) -> bool:
        """Return whether the model's readers would miss the value only because it is written under this key."""
        if self.is_read_from(key):
            return False
        value, info = vars(self.model)[self.name], self.info
        if info.annotation in (str, int, bool) and not isinstance(value, info.annotation):
            return False  # invalid on purpose, as from `model_construct`
        if info.is_required() or self.is_generated or self.model.model_config.get("extra") == "forbid":
            return True
        return bool(value) if info.default_factory else bool(value != info.default)


def is_secret(value: object) -> bool:
    """Return whether a value is one of pydantic's secrets, which are dumped as asterisks."""
    return hasattr(type(value), "get_secret_value")


def without_root(source: Any) -> Any:
    """Return the content of a `RootModel`, which is dumped in its place, or any other object itself."""
    return without_root(source.root) if getattr(type(source), "__pydantic_root_model__", False) else source


def has_alias_or_secret(source: Any) -> bool:
    """Return whether an object has an aliased field or a secret at any depth. This is much faster than `losses`."""
    if isinstance(source, _Scalar):
        return False
    if isinstance(source, list | tuple):
        return any(map(has_alias_or_secret, source))
    if values.is_model(source):
        has_alias = any(
            info.validation_alias or info.serialization_alias for info in type(source).model_fields.values()
        )
        return has_alias or has_alias_or_secret(vars(source))
    fields = source if isinstance(source, Mapping) else values.dataclass_fields(source)
    return is_secret(source) if fields is None else any(map(has_alias_or_secret, fields.values()))


def children(source: Any, data: Any) -> Iterator[Child]:
    """Yield the items of an object that its data also has. A serializer may have renamed or omitted the others."""
    if isinstance(data, list) and isinstance(source, list | tuple) and len(source) == len(data):
        yield from (Child(index, item) for index, item in enumerate(source))
    elif isinstance(data, dict) and values.is_model(source):
        for name, info in getattr(type(source), "model_fields", {}).items():
            key = info.serialization_alias if info.serialization_alias in data else name
            if key in data and name in vars(source):
                yield Child(key, vars(source)[name], ModelField(source, name, info))
    elif isinstance(data, dict):
        fields = source if isinstance(source, Mapping) else values.dataclass_fields(source) or {}
        for name, item in fields.items():
            if (key := values.to_text(without_enums(name))) in data:
                yield Child(key, item)


def losses(source: Any, data: Any, *, is_expected: bool = False, owner: ModelField | None = None) -> Iterator[str]:
    """Describe each alias and secret of the models in `source` that is missing from their `data`.

    With `is_expected`, a service has written the data, so an alias counts only if `by_alias=True` would write it.
    """
    source = without_root(source)
    if is_secret(source) and data in (_MASK, str(source)) and data not in ("", source.get_secret_value()):
        yield f"asterisks for the secret {owner or 'value'}"
    for key, value, field in children(source, data):
        is_relevant = field and (not is_expected or field.is_read_from(field.info.serialization_alias))
        if field and is_relevant and field.is_lost_under(key):
            yield f"{key!r} for {field} instead of its alias {field.alias!r}"
        yield from losses(value, data[key], is_expected=is_expected, owner=field or owner)
