"""Tests that the quickly created named tuples behave like those of `typing`."""

from __future__ import annotations

import copy
import inspect
import pickle
import typing
from typing import Generic, TypeVar

import pytest

from blumfeld.named_tuple import NamedTuple

T = TypeVar("T")


class Replica(NamedTuple):
    """A replica."""

    topic: str
    index: int = 0
    leader: int | None = None

    @property
    def name(self):
        return f"{self.topic}-{self.index}"


class Standard(typing.NamedTuple):
    topic: str
    index: int = 0
    leader: int | None = None


class Address(NamedTuple):
    host: str
    port: int
    rack: str = ""


class Tick(NamedTuple):
    pass


class Result(NamedTuple, Generic[T]):
    value: T


@pytest.mark.parametrize(
    "use",
    [
        lambda cls: cls("orders"),
        lambda cls: cls(leader=2, topic="orders"),
        lambda cls: cls("orders", 1, 2).index,
        lambda cls: cls("orders")._replace(leader=3),
        lambda cls: cls("orders")._asdict(),
        lambda cls: cls._make(["orders", 1, 2]),
        lambda cls: hash(cls("orders")),
        lambda cls: repr(cls("orders")).removeprefix(cls.__name__),
        lambda cls: (cls._fields, cls._field_defaults, cls.__match_args__),
        lambda cls: list(inspect.signature(cls).parameters),
        lambda cls: typing.get_type_hints(cls),
        lambda cls: (type(cls), hasattr(cls("orders"), "__dict__")),
        lambda cls: copy.deepcopy(cls("orders", 1)).index,
        lambda cls: pickle.loads(pickle.dumps(cls("orders", 1))).index,
    ],
)
def test_results_equal_those_of_a_standard_named_tuple(use):
    assert use(Replica) == use(Standard)


def test_classes_of_the_same_size_keep_their_own_fields_and_methods():
    assert Address(port=9092, host="a")._replace(rack="r")._asdict() == {"host": "a", "port": 9092, "rack": "r"}
    assert (Replica("orders", 1).name, Replica.__doc__) == ("orders-1", "A replica.")
    assert not hasattr(Replica("orders"), "host")


def test_empty_and_generic_classes():
    assert repr(Tick()) == "Tick()"
    assert Result[int](value=1).value == 1


def test_misuse_is_rejected():
    with pytest.raises(TypeError, match=r"Replica.*'topic'"):
        Replica()
    with pytest.raises(TypeError, match="rack"):
        Replica("orders")._replace(rack="r")
    with pytest.raises(AttributeError):
        Replica("orders").topic = "other"
    with pytest.raises(TypeError, match="must come last"):

        class Wrong(NamedTuple):
            first: int = 0
            second: int
