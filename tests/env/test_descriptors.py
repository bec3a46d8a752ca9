"""Tests that the last file descriptors are reserved for files."""

from __future__ import annotations

import os
import socket
from types import SimpleNamespace
from typing import Any

import pytest

from blumfeld.env.descriptors import RESERVED_DESCRIPTORS, duplicate_socket_descriptor, is_reserved_descriptor

resource = pytest.importorskip("resource")


@pytest.mark.parametrize(
    ("limit", "first"),
    [(1024, 1024 - RESERVED_DESCRIPTORS), (100, 75), (resource.RLIM_INFINITY, None)],
    ids=["many", "few", "no limit"],
)
def test_descriptors_near_the_limit_are_scarce(monkeypatch: pytest.MonkeyPatch, limit: int, first: int | None) -> None:
    monkeypatch.setattr(resource, "getrlimit", lambda _: (limit, limit))
    if first is None:
        assert not is_reserved_descriptor(1 << 20)
    else:
        assert not is_reserved_descriptor(first - 1)
        assert is_reserved_descriptor(first)


def test_socket_is_not_duplicated_once_two_thirds_of_descriptors_are_used(monkeypatch: pytest.MonkeyPatch) -> None:
    one, other = socket.socketpair()
    with one, other:
        transport: Any = SimpleNamespace(get_extra_info={"socket": one}.get)
        second = duplicate_socket_descriptor(transport)
        os.close(second)
        limit = second * 4 // 3 + 4
        monkeypatch.setattr(resource, "getrlimit", lambda _: (limit, limit))
        assert not is_reserved_descriptor(second)
        assert duplicate_socket_descriptor(transport) == -1
