"""Let a subclass of dict pass for a plain one in libraries that check exact types."""

from __future__ import annotations

from typing import Any


class LikeDict(type):
    """The type of a class that passes for `dict`: DeepDiff compares types with `==`, and JMESPath by their names."""

    def __init__(cls, *definition: Any) -> None:
        super().__init__(*definition)
        cls.__name__ = "dict"  # pickle finds the class by `__qualname__`

    def __eq__(cls, other: object) -> bool:
        return other is cls or other is dict

    def __hash__(cls) -> int:
        # With the hash of `dict`, the tables of the module `copy` would make plain dicts, without the defaults.
        return id(cls)
