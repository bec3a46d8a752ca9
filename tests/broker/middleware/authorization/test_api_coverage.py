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
from blumfeld.broker.middleware.authorization import PRE_AUTHENTICATION_APIS, UNGUARDED_APIS, load_guard, with_guard
from blumfeld.broker.middleware.authorization.authorized_request import merge_in_order, split_authorized
from blumfeld.broker.middleware.authorization.controller import (
    _GUARDS,
    CLUSTER_OPERATION_BY_API,
    ControllerAuthorization,
    local_api_guard,
)
from blumfeld.cluster.controller.api_table import CONTROLLER_APIS as OF_CONTROLLERS
from blumfeld.cluster.controller.api_table import HandlerKind
from blumfeld.protocol.keys import ApiKey
from blumfeld.security.authorizer import Authorizer


def test_every_api_has_an_authorization_check_unless_exempt() -> None:
    for key in SERVED:
        assert key in UNGUARDED_APIS or callable(load_guard(ApiKey(key)))
    for key, row in OF_CONTROLLERS.items():
        if row.handler_kind in (HandlerKind.DECIDER, HandlerKind.RAFT):
            assert (key in CLUSTER_OPERATION_BY_API) != (key in _GUARDS), key
        elif key not in PRE_AUTHENTICATION_APIS:
            assert callable(local_api_guard(key))


def test_every_controller_api_can_be_wrapped_with_authorization() -> None:
    authorizer = Authorizer((), allow_if_no_acl=False, log_denial=print)
    for api in controller_table(authorizer).values():
        assert callable(ControllerAuthorization(authorizer).wrap_handler(api.key, api.load()))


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
