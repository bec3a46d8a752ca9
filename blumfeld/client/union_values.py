"""The dicts that record which branch of an Avro union a decoded value has. Each equals a plain dict with its items."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from blumfeld.client.like_dict import LikeDict


class NamedBranch(dict[str, Any]):
    """A union value in the form `{branch name: value}`."""

    @property
    def name(self) -> str:
        return next(iter(self))

    @property
    def value(self) -> Any:
        return self[self.name]


class UnionDict(dict[str, Any], metaclass=LikeDict):
    """A record or a map in a union. `branch` is the record's full name, or "map"."""

    __slots__ = ("__weakref__", "branch")  # jsonpickle would add `__dict__` to the fields

    def __init__(self, items: Mapping[str, Any] | tuple[()] = (), branch: str = "") -> None:
        super().__init__(items)
        self.branch = branch

    def __getstate__(self) -> dict[str, str]:
        return {"branch": self.branch}

    def __setstate__(self, state: dict[str, str]) -> None:
        self.branch = state["branch"]


def without_branch_names(value: Any) -> Any:
    """Replace each `NamedBranch` with its value, at any depth."""
    if isinstance(value, NamedBranch):
        plain = without_branch_names(value.value)
        return UnionDict(plain, value.name) if isinstance(plain, dict) else plain
    if type(value) is dict:
        return {name: without_branch_names(item) for name, item in value.items()}
    return list(map(without_branch_names, value)) if type(value) is list else value
