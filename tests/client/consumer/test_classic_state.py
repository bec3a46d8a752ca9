"""The state of a classic group member: error handling, assignments and subscription encoding."""

from __future__ import annotations

import pytest

from blumfeld.client.consumer.classic_state import (
    ErrorAction,
    action_for,
    assignment_change,
    decode_assigned_partitions,
    decode_subscriptions,
    encode_assignments,
    encode_subscription,
    member_after,
    revoked_before_join,
)
from blumfeld.client.consumer.membership import Member
from blumfeld.protocol.errors import ErrorCode as E
from blumfeld.protocol.messages.join_group import JoinGroupResponse

X0, X1, Y0 = ("x", 0), ("x", 1), ("y", 0)


@pytest.mark.parametrize(
    ("code", "reaction", "member"),
    [
        (E.COORDINATOR_LOAD_IN_PROGRESS, ErrorAction.RETRY, Member("m", 4, "i")),
        (E.NOT_COORDINATOR, ErrorAction.FIND_COORDINATOR, Member("m", 4, "i")),
        (E.REBALANCE_IN_PROGRESS, ErrorAction.JOIN, Member("m", 4, "i")),
        (E.ILLEGAL_GENERATION, ErrorAction.RESET_GENERATION, Member("m", -1, "i")),
        (E.UNKNOWN_MEMBER_ID, ErrorAction.RESET_MEMBER_ID, Member("", -1, "i")),
        (E.FENCED_INSTANCE_ID, ErrorAction.FAIL, Member("m", 4, "i")),
        (E.GROUP_MAX_SIZE_REACHED, ErrorAction.FAIL, Member("m", 4, "i")),
        (E.INCONSISTENT_GROUP_PROTOCOL, ErrorAction.FAIL, Member("m", 4, "i")),
    ],
)
def test_error_code_determines_the_reaction_and_member_identity(code: E, reaction: ErrorAction, member: Member) -> None:
    assert action_for(code) is reaction
    assert member_after(reaction, Member("m", 4, "i")) == member


def test_eager_members_revoke_all_and_cooperative_members_only_unsubscribed() -> None:
    assert revoked_before_join(frozenset({X0, Y0}), ["x"], is_cooperative=False) == {X0, Y0}
    assert revoked_before_join(frozenset({X0, Y0}), ["x"], is_cooperative=True) == {Y0}
    assert assignment_change(frozenset({X0, Y0}), [X0, X1]) == ({Y0}, {X1})


def test_subscriptions_and_assignments_round_trip() -> None:
    metadata = encode_subscription(["y", "x"], [Y0, X1, X0], 3)
    (subscription,) = decode_subscriptions([JoinGroupResponse.Member(member_id="m", metadata=metadata)]).values()
    assert subscription == (["x", "y"], [X0, X1, Y0], 3, None)
    newer = (9).to_bytes(2, "big") + metadata[2:] + b"more"
    assert decode_subscriptions([JoinGroupResponse.Member(member_id="m", metadata=newer)]) == {"m": subscription}
    assert decode_assigned_partitions(encode_assignments({"m": [X0, Y0]})["m"]) == {X0, Y0}
    assert decode_assigned_partitions(b"") == frozenset()
