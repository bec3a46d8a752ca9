"""Tests that `blumfeld quorum` refuses wrong voter changes, and retries others while the quorum is not ready."""

from __future__ import annotations

from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import click
import pytest

from blumfeld.cli.commands import quorum
from blumfeld.client.admin.configs import Configs
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import RequestFailed
from blumfeld.env.environment import Env
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.add_raft_voter import AddRaftVoterRequest, AddRaftVoterResponse
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumResponse
from blumfeld.protocol.messages.remove_raft_voter import RemoveRaftVoterResponse
from blumfeld.testing.simulation.cluster import PORT
from tests.cli.simulated_quorum import simulated_quorum

RETRIABLE_ERRORS = [ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NOT_LEADER_OR_FOLLOWER]


class FakeQuorum(ClusterClient):
    """A fake cluster that responds to voter changes with the given error codes, in order."""

    def __init__(self, voters: list[int], error_codes: list[ErrorCode], timeout_s: float = 30) -> None:
        super().__init__(Env.in_memory(), "127.0.0.1:9092", timeout_s=timeout_s)
        partition_of = DescribeQuorumResponse.Topic.Partition
        states = [
            partition_of.ReplicaState(replica_id=n, replica_directory_id=bytes(16), log_end_offset=1)
            for n in (*voters, 9)
        ]
        partition = partition_of(
            partition_index=0,
            error_code=0,
            leader_id=1,
            leader_epoch=1,
            high_watermark=1,
            current_voters=states[:-1],
            observers=states[-1:],
        )
        topic = DescribeQuorumResponse.Topic(topic_name="__cluster_metadata", partitions=[partition])
        self.found = DescribeQuorumResponse(error_code=0, topics=[topic], nodes=[])
        self.error_codes = error_codes

    async def any_broker(self, request: Any) -> Any:
        response = AddRaftVoterResponse if isinstance(request, AddRaftVoterRequest) else RemoveRaftVoterResponse
        return response(error_code=self.error_codes.pop(0), error_message=None)

    async def change(self, node: int, *, joins: bool) -> None:
        if joins:
            await quorum._add(self, self.found, node, "127.0.0.1", 9093)
        else:
            await quorum._remove(self, self.found, node)


@pytest.mark.parametrize(
    ("voters", "node", "joins", "last"),
    [
        ([1, 2], 9, True, ErrorCode.NONE),
        ([1, 2], 9, True, ErrorCode.DUPLICATE_VOTER),  # an earlier attempt succeeded, but its response was lost
        ([1, 2], 1, False, ErrorCode.NONE),
        ([1, 2], 1, False, ErrorCode.VOTER_NOT_FOUND),
    ],
)
async def test_voter_change_is_retried_until_it_succeeds(
    voters: list[int], node: int, joins: bool, last: ErrorCode
) -> None:
    cluster = FakeQuorum(voters, [*RETRIABLE_ERRORS, last])
    await cluster.change(node, joins=joins)
    assert cluster.error_codes == []


@pytest.mark.parametrize(
    ("voters", "node", "joins", "refusal"),
    [
        ([1, 9], 9, True, ErrorCode.DUPLICATE_VOTER),  # the existing voter has a different directory ID
        ([1], 1, False, ErrorCode.VOTER_NOT_FOUND),
        ([1, 2], 1, False, ErrorCode.UNSUPPORTED_VERSION),
    ],
)
async def test_non_retriable_error_is_raised(voters: list[int], node: int, joins: bool, refusal: ErrorCode) -> None:
    with pytest.raises(RequestFailed, match=refusal.name):
        await FakeQuorum(voters, [refusal]).change(node, joins=joins)


async def test_adding_a_voter_again_reports_that_it_is_already_a_voter() -> None:
    with pytest.raises(click.ClickException, match="Node 2 is already a voter"):
        await FakeQuorum([1, 2], []).change(2, joins=True)


@pytest.mark.parametrize("code", RETRIABLE_ERRORS)
@pytest.mark.parametrize(("node", "joins"), [(9, True), (2, False)])
async def test_an_unconfirmed_change_may_still_apply(code: ErrorCode, node: int, joins: bool) -> None:
    with pytest.raises(click.ClickException, match=f"{code.name}.*\nThe change may still apply"):
        await FakeQuorum([1, 2, 3], [code], timeout_s=0.001).change(node, joins=joins)


@pytest.mark.parametrize(("fetched_ms", "is_named"), [(-1, True), (50_000, True), (59_500, False)])
async def test_an_unconfirmed_removal_names_the_voter_that_must_return(fetched_ms: int, is_named: bool) -> None:
    cluster = FakeQuorum([1, 2, 3], [ErrorCode.REQUEST_TIMED_OUT], timeout_s=0.001)
    for voter in cluster.found.topics[0].partitions[0].current_voters:
        voter.last_fetch_timestamp = fetched_ms if voter.replica_id == 3 else 60_000
    with pytest.raises(click.ClickException, match=r"need 2 of the remaining voters \(1, 3\)") as raised:
        await cluster.change(2, joins=False)
    assert ("Voter 3 was not fetching" in raised.value.message) == is_named


LOST, NEW = b"L" * 16, b"N" * 16


class ReplacedDisk(FakeQuorum):
    """A quorum that lists the lost directory of node 9. The new directory fetches from `starts_ms` on."""

    def __init__(self, monkeypatch, starts_ms, silent_ms=1, is_clock_frozen=False, joins_itself=False):
        super().__init__([1, 2], [ErrorCode.NONE], timeout_s=10)
        self.starts_ms, self.silent_ms = starts_ms, silent_ms
        self.is_clock_frozen, self.joins_itself = is_clock_frozen, joins_itself
        self.elapsed_ms, self.added = 0, []
        monkeypatch.setattr(quorum, "asyncio", SimpleNamespace(sleep=self.sleep))
        self.update()

    async def sleep(self, seconds):
        self.elapsed_ms += round(seconds * 1000)
        self.update()

    def update(self):
        partition = self.found.topics[0].partitions[0]
        now_ms = 1_000_000 + (0 if self.is_clock_frozen else self.elapsed_ms)

        def replica(node, directory, age_ms):
            return partition.ReplicaState(
                replica_id=node, replica_directory_id=directory, log_end_offset=1, last_fetch_timestamp=now_ms - age_ms
            )

        partition.current_voters = [replica(1, bytes(16), 0), replica(2, bytes(16), 400)]
        partition.observers = [replica(9, LOST, self.silent_ms + self.elapsed_ms)]
        if self.elapsed_ms >= self.starts_ms:
            replicas = partition.current_voters if self.joins_itself else partition.observers
            replicas.append(replica(9, NEW, (self.elapsed_ms - self.starts_ms) % 500))

    async def controller(self, request, what):
        return self.found

    async def any_broker(self, request):
        self.added.append(request.voter_directory_id)
        return await super().any_broker(request)


@pytest.mark.parametrize("starts_ms", [0, 100, 2_500, 9_900])
@pytest.mark.parametrize("silent_ms", [1, 1_000, 60_000])
@pytest.mark.parametrize("is_clock_frozen", [False, True])
async def test_the_directory_that_fetches_becomes_the_voter(monkeypatch, starts_ms, silent_ms, is_clock_frozen):
    cluster = ReplacedDisk(monkeypatch, starts_ms, silent_ms, is_clock_frozen)
    await cluster.change(9, joins=True)
    assert cluster.added == [NEW]


async def test_an_observer_that_has_stopped_is_not_added(monkeypatch):
    cluster = ReplacedDisk(monkeypatch, starts_ms=11_000)
    with pytest.raises(click.ClickException, match="Node 9 has stopped fetching"):
        await cluster.change(9, joins=True)
    assert cluster.added == []


async def test_an_observer_may_join_automatically_during_the_wait(monkeypatch):
    cluster = ReplacedDisk(monkeypatch, starts_ms=1_000, joins_itself=True)
    await cluster.change(9, joins=True)
    assert cluster.added == []


async def test_a_duplicate_voter_is_told_to_remove_the_lost_voter_first() -> None:
    with pytest.raises(RequestFailed, match=r"DUPLICATE_VOTER.*`blumfeld quorum --remove 9`, and then repeat"):
        await FakeQuorum([1, 9], [ErrorCode.DUPLICATE_VOTER]).change(9, joins=True)


def test_a_broker_without_the_controller_role_is_not_added(monkeypatch):
    with simulated_quorum(brokers=1, controllers=1) as cluster:
        own_address = cluster.nodes[1].host.address, PORT
        for address in (own_address, cluster.controller_address(2)):
            with pytest.raises(click.ClickException, match=r"cannot be a voter, because it has process\.roles=broker"):
                cluster.change(add=(1, *address))

        # The active controller also refuses, for a user who may not read the roles, and for Kafka's tool.
        denied = RequestFailed(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "configs")
        monkeypatch.setattr(Configs, "describe", AsyncMock(side_effect=denied))
        with pytest.raises(RequestFailed, match=r"INVALID_REQUEST.*is not a controller listener"):
            cluster.change(add=(1, *own_address))
        assert cluster.voters() == [2]


@pytest.mark.slow
def test_a_combined_node_is_added_only_with_its_controller_listener():
    with simulated_quorum(brokers=3) as cluster:
        node = cluster.followers()[0]
        cluster.change(remove=node)
        with pytest.raises(RequestFailed, match="is not a controller listener"):
            cluster.change(add=(node, cluster.nodes[node].host.address, PORT))
        cluster.change(add=(node, *cluster.controller_address(node)))
        assert cluster.voters() == [1, 2, 3]


@pytest.mark.parametrize(
    ("node", "roles", "is_refused"),
    [
        (1, "broker", True),
        (2, "broker", True),
        (2, "broker,controller", False),
        (2, "BROKER,CONTROLLER", False),
        pytest.param(2, None, False, id="unknown roles"),
        pytest.param(3, "broker", False, id="not a broker"),
    ],
)
async def test_only_a_broker_that_reports_no_controller_role_is_refused(monkeypatch, node, roles, is_refused):
    metadata = SimpleNamespace(brokers=[SimpleNamespace(node_id=1), SimpleNamespace(node_id=2)])
    configs = [SimpleNamespace(name="node.id", value=str(node)), SimpleNamespace(name="process.roles", value=roles)]
    monkeypatch.setattr(Configs, "describe", AsyncMock(return_value=configs))
    with pytest.raises(click.ClickException, match="cannot be a voter") if is_refused else nullcontext():
        await quorum._check_role(Mock(metadata=AsyncMock(return_value=metadata)), node)
