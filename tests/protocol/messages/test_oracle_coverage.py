"""Tests that track the messages that no Python oracle supports; Kafka's classes and recordings cover those.

A test here fails when an oracle gains a message. Remove the entry from the list, and the oracle checks it from then on.
"""

from __future__ import annotations

from tests.protocol.messages.catalogue import Versioned, all_versions
from tests.protocol.messages.oracle_gaps import gaps
from tests.protocol.messages.oracles import KafkaPython
from tests.protocol.messages.recordings import recordings

MODULES_IN_NEITHER = frozenset(
    {"metadata_log", "offsets_log", "offset_commit_record", "transactions_log", "share_state_log", "quorum_state"}
)
"""No Python oracle supports the records of internal topics or the Raft quorum state."""

MESSAGES_IN_NEITHER = frozenset(
    {
        "ApiVersionsRequest-v5",
        "ApiVersionsResponse-v5",
        "DeleteGroupsRequest-v3",
        "DeleteGroupsResponse-v3",
        "StreamsGroupDescribeRequest-v1",
        "StreamsGroupDescribeResponse-v1",
        "StreamsGroupHeartbeatRequest-v1",
        "StreamsGroupHeartbeatResponse-v1",
        "StreamsGroupTopologyDescriptionUpdateRequest-v0",
        "StreamsGroupTopologyDescriptionUpdateResponse-v0",
        "TxnOffsetCommitRequest-v6",
        "TxnOffsetCommitResponse-v6",
        "UnregisterControllerRequest-v0",
        "UnregisterControllerResponse-v0",
    }
)

APIS_NOT_IN_KAFKA_PYTHON = frozenset(
    {
        "add_raft_voter",
        "allocate_producer_ids",
        "alter_partition",
        "alter_share_group_offsets",
        "assign_replicas_to_dirs",
        "begin_quorum_epoch",
        "broker_heartbeat",
        "broker_registration",
        "consumer_group_describe",
        "consumer_group_heartbeat",
        "control_records",
        "controller_registration",
        "create_delegation_token",
        "default_principal",
        "delete_share_group_offsets",
        "delete_share_group_state",
        "describe_delegation_token",
        "describe_share_group_offsets",
        "end_quorum_epoch",
        "envelope",
        "expire_delegation_token",
        "fetch_snapshot",
        "get_telemetry_subscriptions",
        "initialize_share_group_state",
        "push_telemetry",
        "read_share_group_state",
        "read_share_group_state_summary",
        "remove_raft_voter",
        "renew_delegation_token",
        "share_acknowledge",
        "share_fetch",
        "share_group_describe",
        "share_group_heartbeat",
        "streams_group_describe",
        "streams_group_heartbeat",
        "streams_group_topology_description_update",
        "unregister_broker",
        "unregister_controller",
        "update_raft_voter",
        "vote",
        "write_share_group_state",
    }
)
"""Inter-node APIs, control records and some client APIs."""


def module_of(subject: Versioned) -> str:
    return subject.message.__module__.rpartition(".")[2]


def test_only_the_listed_messages_lack_an_oracle() -> None:
    expected = [
        subject
        for subject in all_versions()
        if module_of(subject) in MODULES_IN_NEITHER or str(subject) in MESSAGES_IN_NEITHER
    ]
    assert [str(subject) for subject in gaps()] == [str(subject) for subject in expected]


def test_kafka_python_lacks_only_the_listed_apis() -> None:
    oracle = KafkaPython()
    lacking = {module_of(s) for s in all_versions() if not oracle.has(s) and str(s) not in MESSAGES_IN_NEITHER}
    whole = {
        module_of(s) for s in all_versions() if str(s).startswith(("UnregisterController", "StreamsGroupTopologyDesc"))
    }
    assert (lacking | whole) - MODULES_IN_NEITHER == APIS_NOT_IN_KAFKA_PYTHON


def test_every_gap_is_covered_by_bytes_recorded_from_kafka() -> None:
    recorded = {str(recording.subject) for recording in recordings()}
    assert [str(subject) for subject in gaps() if str(subject) not in recorded] == []
