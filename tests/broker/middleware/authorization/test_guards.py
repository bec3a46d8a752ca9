"""Tests that every API has an authorization check and that results keep the request order.

`tests/interop/acls/` compares the authorization decisions with Apache Kafka's.
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from blumfeld.broker.api_table import SERVED
from blumfeld.broker.context import Context
from blumfeld.broker.controller_apis import controller_table
from blumfeld.broker.dispatch import Peer
from blumfeld.broker.middleware.authorization import BEFORE_LOGIN, FREE, guard_of, stand_before
from blumfeld.broker.middleware.authorization.authorized_request import sorted_out, woven
from blumfeld.broker.middleware.authorization.controller import (
    _GUARDS,
    ON_THE_CLUSTER,
    ControllerAuthorization,
    guard_of_reading,
)
from blumfeld.cluster.controller.api_table import SERVED as OF_CONTROLLERS
from blumfeld.cluster.controller.api_table import Answers
from blumfeld.protocol.keys import ApiKey
from blumfeld.security.authorizer import Authorizer


def test_every_api_has_an_authorization_check_unless_exempt() -> None:
    for key in SERVED:
        assert key in FREE or callable(guard_of(ApiKey(key)))
    for key, row in OF_CONTROLLERS.items():
        if row.answers in (Answers.DECIDER, Answers.RAFT):
            assert (key in ON_THE_CLUSTER) != (key in _GUARDS), key
        elif key not in BEFORE_LOGIN:
            assert callable(guard_of_reading(key))


def test_every_controller_api_can_be_wrapped_with_authorization() -> None:
    authorizer = Authorizer((), everybody=False, tell=print)
    for api in controller_table(authorizer).values():
        assert callable(ControllerAuthorization(authorizer).wrap_handler(api.key, api.load()))


@pytest.mark.parametrize("refused", ["", "a", "d", "ad", "bc", "abcd"])
def test_denied_items_keep_their_position_in_the_response(refused: str) -> None:
    allowed, others = sorted_out("abcd", lambda part: part not in refused, str.upper)
    assert woven(allowed, others) == [part.upper() if part in refused else part for part in "abcd"]


def test_new_super_user_is_no_longer_checked() -> None:
    seen = []
    access: list[Any] = ["some", None]
    authorizer = cast("Authorizer", SimpleNamespace(access_of=lambda *_: access.pop(0)))
    handle = stand_before(
        lambda _, context, __: seen.append(context.access), lambda asking: asking.handle(), authorizer
    )
    context = Context.without_header(Peer(1, "", "", "", 0), ApiKey.HEARTBEAT, 0)
    for _ in range(2):
        handle(None, context, None)
    assert seen == ["some", None]


def test_handler_may_return_fewer_items_than_requested() -> None:
    _, refused = sorted_out("abcd", lambda part: part in "ab", str.upper)
    assert woven(["ab"], refused) == ["ab", "C", "D"]
