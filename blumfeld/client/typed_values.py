"""Decoded values that keep what their JSON form loses. Each is printed like the plain value, and equals it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


class NumberText(str):
    """A number whose JSON form is a string: an Avro decimal, or a 64-bit integer of Protobuf."""

    __slots__ = ()


class Float32(float):
    """A finite Avro `float`, which filters compare at 32 bits.

    It must not reach a user's code, because libraries such as PyYAML and DeepDiff check exact types.
    """

    __slots__ = ()


class SparseMessage(dict[str, Any]):
    """The fields that a Protobuf message stores.

    Attributes:
        defaults: The default of each field without presence. All messages of a type share this mapping.
    """

    __slots__ = ("defaults",)

    defaults: Mapping[str, Any]
