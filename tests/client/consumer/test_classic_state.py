"""The state of a classic group member: error handling, assignments and subscription encoding."""

from __future__ import annotations

import pytest

from blumfeld.client.consumer.classic_state import (
    Reaction,
    after,
    assigned_in,
    before_joining,
    change,
    encoded,
    reaction_to,
    subscription_of,
    subscriptions_in,
)
from blumfeld.client.consumer.membership import Member
from blumfeld.protocol.errors import ErrorCode as E
from blumfeld.protocol.messages.join_group import JoinGroupResponse

X0, X1, Y0 = ("x", 0), ("x", 1), ("y", 0)


@pytest.mark.parametrize(
    ("code", "reaction", "member"),
    [
        (E.COORDINATOR_LOAD_IN_PROGRESS, Reaction.WAIT, Member("m", 4, "i")),
        (E.NOT_COORDINATOR, Reaction.LOOK_UP, Member("m", 4, "i")),
        (E.REBALANCE_IN_PROGRESS, Reaction.JOIN, Member("m", 4, "i")),
        (E.ILLEGAL_GENERATION, Reaction.JOIN_AGAIN, Member("m", -1, "i")),
        (E.UNKNOWN_MEMBER_ID, Reaction.JOIN_ANEW, Member("", -1, "i")),
        (E.FENCED_INSTANCE_ID, Reaction.GIVE_UP, Member("m", 4, "i")),
        (E.GROUP_MAX_SIZE_REACHED, Reaction.GIVE_UP, Member("m", 4, "i")),
        (E.INCONSISTENT_GROUP_PROTOCOL, Reaction.GIVE_UP, Member("m", 4, "i")),
    ],
)
def test_error_code_determines_the_reaction_and_member_identity(code: E, reaction: Reaction, member: Member) -> None:
    assert reaction_to(code) is reaction
    assert after(reaction, Member("m", 4, "i")) == member


def test_eager_members_revoke_all_and_cooperative_members_only_unsubscribed() -> None:
    assert before_joining(frozenset({X0, Y0}), ["x"], is_cooperative=False) == {X0, Y0}
    assert before_joining(frozenset({X0, Y0}), ["x"], is_cooperative=True) == {Y0}
    assert change(frozenset({X0, Y0}), [X0, X1]) == ({Y0}, {X1})


def test_subscriptions_and_assignments_round_trip() -> None:
    metadata = subscription_of(["y", "x"], [Y0, X1, X0], 3)
    (said,) = subscriptions_in([JoinGroupResponse.Member(member_id="m", metadata=metadata)]).values()
    assert said == (["x", "y"], [X0, X1, Y0], 3, None)
    newer = (9).to_bytes(2, "big") + metadata[2:] + b"more"
    assert subscriptions_in([JoinGroupResponse.Member(member_id="m", metadata=newer)]) == {"m": said}
    assert assigned_in(encoded({"m": [X0, Y0]})["m"]) == {X0, Y0}
    assert assigned_in(b"") == frozenset()
