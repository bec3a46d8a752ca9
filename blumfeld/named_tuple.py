"""A replacement for `typing.NamedTuple` whose classes are quick to create, for modules that a node imports at startup.

`typing.NamedTuple` runs Python's compiler once per class and once per annotation, which would be a tenth of the startup
time. This version ignores the annotations' values, and shares the code of one `collections.namedtuple` among all
classes with the same number of fields. Instances are as fast as standard ones. Type checkers see the standard class.
"""

from __future__ import annotations

from collections import namedtuple
from functools import cache
from types import FunctionType
from typing import TYPE_CHECKING, Any, ClassVar, Self

__all__ = ["NamedTuple"]


class _Methods(tuple[Any, ...]):
    """The methods that all named tuples have."""

    __slots__ = ()
    if TYPE_CHECKING:
        _fields: ClassVar[tuple[str, ...]]

    @classmethod
    def _make(cls, values: Any) -> Self:
        return cls(*values)

    def _replace(self, /, **changes: Any) -> Self:
        changed = tuple.__new__(type(self), map(changes.pop, self._fields, self))
        if changes:
            raise TypeError(f"{type(self).__name__} has no fields {list(changes)}")
        return changed

    def _asdict(self) -> dict[str, Any]:
        return dict(zip(self._fields, self, strict=True))

    def __getnewargs__(self) -> tuple[Any, ...]:
        return tuple(self)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({', '.join(f'{name}={value!r}' for name, value in self._asdict().items())})"


@cache
def _template(size: int) -> Any:
    """Return a standard named tuple class with `size` fields."""
    return namedtuple("Template", [f"field{index}" for index in range(size)])


class _Meta(type):
    """The metaclass that turns a class statement into a named tuple class, which has no metaclass itself."""

    def __new__(cls, name: str, bases: tuple[type, ...], namespace: dict[str, Any]) -> Any:
        if "__annotate_func__" in namespace:  # Python 3.14 and later defer the annotations, which hides the fields
            raise TypeError(f"{name} needs `from __future__ import annotations` in its module")
        fields = tuple(namespace.get("__annotations__", ()))
        defaults = {field: namespace[field] for field in fields if field in namespace}
        if tuple(defaults) != fields[len(fields) - len(defaults) :]:
            raise TypeError(f"the fields of {name} that have defaults must come last")
        template = _template(len(fields))
        code = template.__new__.__code__.replace(co_varnames=("_cls", *fields))
        new = FunctionType(code, template.__new__.__globals__, "__new__", tuple(defaults.values()))
        new.__qualname__ = f"{name}.__new__"
        namespace |= {field: vars(template)[place] for field, place in zip(fields, template._fields, strict=True)}
        namespace |= {"__new__": new, "__slots__": (), "__match_args__": fields}
        return type(name, (_Methods, *bases[1:]), namespace | {"_fields": fields, "_field_defaults": defaults})


if TYPE_CHECKING:
    from typing import NamedTuple
else:
    NamedTuple = type.__new__(_Meta, "NamedTuple", (), {})
