"""The response to every classic group request in every group state matches Apache Kafka."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from blumfeld.protocol.errors import ErrorCode
from tests.coordinator.group.harness import CapturedResponse, Consumer, GroupHarness

NONE = ErrorCode.NONE
UNKNOWN = ErrorCode.UNKNOWN_MEMBER_ID
OLD = ErrorCode.ILLEGAL_GENERATION
MOVING = ErrorCode.REBALANCE_IN_PROGRESS
FENCED = ErrorCode.FENCED_INSTANCE_ID
NEEDS_ID = ErrorCode.MEMBER_ID_REQUIRED
NOT_FOUND = ErrorCode.GROUP_ID_NOT_FOUND
IN_USE = ErrorCode.NON_EMPTY_GROUP
SUBSCRIBED = ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC
PARKED = None

STATES = ("Dead", "Empty", "PreparingRebalance", "CompletingRebalance", "Stable")


class Harness:
    """A group in a given state, with a leader and a static follower `ada` that has no pending request."""

    def __init__(self, state: str) -> None:
        self.world = world = GroupHarness()
        self.ada = Consumer(world, "ada", "g")
        self.ada.member_id, self.ada.generation = "ada-0", 1
        if state == "Dead":
            return
        leader = world.consumer("leader")
        self.ada = world.consumer("ada", instance_id="ada")
        world.rebalance(leader, self.ada)
        if not leader.is_leader:
            leader.join()
            self.ada.join()
            world.settle()
        assert world.state() == "Stable"
        assert leader.is_leader
        if state == "Empty":
            world.remove(leader.member_id, self.ada.member_id)
        if state in ("PreparingRebalance", "CompletingRebalance"):
            leader.join().assert_pending()
        if state == "CompletingRebalance":
            self.ada.join()
            self.ada.apply_join_response()
        assert world.state() == state

    def error(self, result: CapturedResponse) -> ErrorCode | None:
        if result.is_pending:
            return PARKED
        response = result.response
        for part in ("topics", "members"):
            parts = getattr(response, part, None)
            if parts and hasattr(parts[0], "error_code"):
                return ErrorCode(parts[0].error_code)
            if parts and hasattr(parts[0], "partitions"):
                return ErrorCode(parts[0].partitions[0].error_code)
        return ErrorCode(response.error_code)


REQUESTS: dict[str, Callable[[GroupHarness, Consumer], CapturedResponse]] = {
    "new member joins": lambda world, _: world.join(),
    "new member joins with v3": lambda world, _: world.join(version=3),
    "new static member joins": lambda world, _: world.join(instance_id="new"),
    "unknown member joins": lambda world, _: world.join(member_id="stranger"),
    "ada joins again": lambda world, ada: world.join(member_id=ada.member_id, instance_id="ada"),
    "restarted ada joins": lambda world, _: world.join(instance_id="ada"),
    "duplicate ada joins": lambda world, _: world.join(member_id="double", instance_id="ada"),
    "ada syncs": lambda world, ada: world.sync(ada.member_id, ada.generation, instance_id="ada"),
    "stale ada syncs": lambda world, ada: world.sync(ada.member_id, ada.generation - 1),
    "unknown member syncs": lambda world, ada: world.sync("stranger", ada.generation),
    "duplicate ada syncs": lambda world, ada: world.sync("double", ada.generation, instance_id="ada"),
    "ada heartbeats": lambda world, ada: world.heartbeat(ada.member_id, ada.generation, instance_id="ada"),
    "stale ada heartbeats": lambda world, ada: world.heartbeat(ada.member_id, ada.generation - 1),
    "unknown member heartbeats": lambda world, ada: world.heartbeat("stranger", ada.generation),
    "duplicate ada heartbeats": lambda world, ada: world.heartbeat("double", ada.generation, instance_id="ada"),
    "ada leaves": lambda world, ada: world.remove(ada.member_id),
    "ada is removed": lambda world, _: world.remove(("", "ada")),
    "duplicate ada leaves": lambda world, _: world.remove(("double", "ada")),
    "unknown member leaves": lambda world, _: world.remove("stranger"),
    "ada commits": lambda world, ada: world.commit({("t", 0): 1}, member_id=ada.member_id, generation=ada.generation),
    "stale ada commits": lambda world, ada: world.commit(
        {("t", 0): 1}, member_id=ada.member_id, generation=ada.generation - 1
    ),
    "unknown member commits": lambda world, ada: world.commit(
        {("t", 0): 1}, member_id="stranger", generation=ada.generation
    ),
    "duplicate ada commits": lambda world, ada: world.commit(
        {("t", 0): 1}, member_id="double", generation=ada.generation, instance_id="ada"
    ),
    "non-member commits": lambda world, _: world.commit({("t", 0): 1}),
    "ada txn-commits": lambda world, ada: world.commit(
        {("t", 0): 1}, member_id=ada.member_id, generation=ada.generation, producer_id=7
    ),
    "stale ada txn-commits": lambda world, ada: world.commit(
        {("t", 0): 1}, member_id=ada.member_id, generation=ada.generation - 1, producer_id=7
    ),
    "duplicate ada txn-commits": lambda world, ada: world.commit(
        {("t", 0): 1}, member_id="double", generation=ada.generation, instance_id="ada", producer_id=7
    ),
    "no-generation txn commit": lambda world, ada: world.commit({("t", 0): 1}, member_id=ada.member_id, producer_id=7),
    "non-member txn-commits": lambda world, _: world.commit({("t", 0): 1}, producer_id=7),
    "offsets in use are deleted": lambda world, _: world.delete_offsets({"orders": [0]}),
    "other offsets are deleted": lambda world, _: world.delete_offsets({"other": [0]}),
}

#                                     Dead        Empty       Preparing   Completing  Stable
EXPECTED: dict[str, tuple[ErrorCode | None, ...]] = {
    "new member joins":              (NEEDS_ID,   NEEDS_ID,   NEEDS_ID,   NEEDS_ID,   NEEDS_ID),
    "new member joins with v3":      (PARKED,     PARKED,     PARKED,     PARKED,     PARKED),
    "new static member joins":       (PARKED,     PARKED,     PARKED,     PARKED,     PARKED),
    "unknown member joins":          (UNKNOWN,    UNKNOWN,    UNKNOWN,    UNKNOWN,    UNKNOWN),
    "ada joins again":               (UNKNOWN,    UNKNOWN,    NONE,       NONE,       NONE),
    "restarted ada joins":           (PARKED,     PARKED,     NONE,       PARKED,     NONE),
    "duplicate ada joins":           (UNKNOWN,    UNKNOWN,    FENCED,     FENCED,     FENCED),
    "ada syncs":                     (UNKNOWN,    UNKNOWN,    MOVING,     PARKED,     NONE),
    "stale ada syncs":               (UNKNOWN,    UNKNOWN,    OLD,        OLD,        OLD),
    "unknown member syncs":          (UNKNOWN,    UNKNOWN,    UNKNOWN,    UNKNOWN,    UNKNOWN),
    "duplicate ada syncs":           (UNKNOWN,    UNKNOWN,    FENCED,     FENCED,     FENCED),
    "ada heartbeats":                (UNKNOWN,    UNKNOWN,    MOVING,     NONE,       NONE),
    "stale ada heartbeats":          (UNKNOWN,    UNKNOWN,    OLD,        OLD,        OLD),
    "unknown member heartbeats":     (UNKNOWN,    UNKNOWN,    UNKNOWN,    UNKNOWN,    UNKNOWN),
    "duplicate ada heartbeats":      (UNKNOWN,    UNKNOWN,    FENCED,     FENCED,     FENCED),
    "ada leaves":                    (UNKNOWN,    UNKNOWN,    NONE,       NONE,       NONE),
    "ada is removed":                (UNKNOWN,    UNKNOWN,    NONE,       NONE,       NONE),
    "duplicate ada leaves":          (UNKNOWN,    UNKNOWN,    FENCED,     FENCED,     FENCED),
    "unknown member leaves":         (UNKNOWN,    UNKNOWN,    UNKNOWN,    UNKNOWN,    UNKNOWN),
    "ada commits":                   (NOT_FOUND,  UNKNOWN,    NONE,       MOVING,     NONE),
    "stale ada commits":             (NOT_FOUND,  UNKNOWN,    OLD,        OLD,        OLD),
    "unknown member commits":        (NOT_FOUND,  UNKNOWN,    UNKNOWN,    UNKNOWN,    UNKNOWN),
    "duplicate ada commits":         (NOT_FOUND,  UNKNOWN,    FENCED,     FENCED,     FENCED),
    "non-member commits":            (NONE,       NONE,       UNKNOWN,    UNKNOWN,    UNKNOWN),
    "ada txn-commits":               (OLD,        UNKNOWN,    NONE,       NONE,       NONE),
    "stale ada txn-commits":         (OLD,        UNKNOWN,    OLD,        OLD,        OLD),
    "duplicate ada txn-commits":     (OLD,        UNKNOWN,    FENCED,     FENCED,     FENCED),
    "no-generation txn commit":      (NONE,       NONE,       OLD,        OLD,        OLD),
    "non-member txn-commits":        (NONE,       NONE,       NONE,       NONE,       NONE),
    "offsets in use are deleted":    (NOT_FOUND,  NONE,       SUBSCRIBED, SUBSCRIBED, SUBSCRIBED),
    "other offsets are deleted":     (NOT_FOUND,  NONE,       NONE,       NONE,       NONE),
}  # fmt: skip


@pytest.mark.parametrize("state", STATES)
@pytest.mark.parametrize("request_name", REQUESTS)
def test_scenario(state: str, request_name: str) -> None:
    harness = Harness(state)
    result = REQUESTS[request_name](harness.world, harness.ada)
    assert harness.error(result) is EXPECTED[request_name][STATES.index(state)]


@pytest.mark.parametrize("state", STATES)
def test_deleting_the_group(state: str) -> None:
    expected = {"Dead": NOT_FOUND, "Empty": NONE}.get(state, IN_USE)
    assert Harness(state).world.delete("g") == [expected]
