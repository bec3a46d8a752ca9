"""Tests for the helpers that all guards share."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from blumfeld.broker.middleware.authorization import with_guard
from blumfeld.broker.middleware.authorization.authorized_request import merge_in_order, split_authorized
from blumfeld.broker.request_types import Context, Peer
from blumfeld.protocol.keys import ApiKey
from blumfeld.security.authorizer import Authorizer


@pytest.mark.parametrize("refused", ["", "a", "d", "ad", "bc", "abcd"])
def test_denied_items_keep_their_position_in_the_response(refused: str) -> None:
    allowed, others = split_authorized("abcd", lambda part: part not in refused, str.upper)
    assert merge_in_order(allowed, others) == [part.upper() if part in refused else part for part in "abcd"]


def test_new_super_user_is_no_longer_checked() -> None:
    seen = []
    access: list[Any] = ["some", None]
    authorizer = cast("Authorizer", SimpleNamespace(permissions_for=lambda *_: access.pop(0)))
    handle = with_guard(lambda _, context, __: seen.append(context.access), lambda asking: asking.handle(), authorizer)
    context = Context.without_header(Peer(1, "", "", "", 0), ApiKey.HEARTBEAT, 0)
    for _ in range(2):
        handle(None, context, None)
    assert seen == ["some", None]


def test_handler_may_return_fewer_items_than_requested() -> None:
    _, refused = split_authorized("abcd", lambda part: part in "ab", str.upper)
    assert merge_in_order(["ab"], refused) == ["ab", "C", "D"]
