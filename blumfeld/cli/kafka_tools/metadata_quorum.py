"""`kafka-metadata-quorum describe`, with `--status` or `--replication`."""

from __future__ import annotations

import json
from argparse import Namespace
from collections.abc import Sequence

from blumfeld.cli.commands.quorum import describe_quorum
from blumfeld.cli.kafka_tools.common import ToolParser, connect, run_with_client, with_hosts
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import RequestFailed, check
from blumfeld.config.listeners import format_address
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_cluster import DescribeClusterRequest
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumResponse
from blumfeld.protocol.primitives import ZERO_UUID, uuid_to_text

_BROKERS, _CONTROLLERS = 1, 2
_COLUMNS = ("NodeId", "DirectoryId", "LogEndOffset", "Lag", "LastFetchTimestamp", "LastCaughtUpTimestamp", "Status")


def main(arguments: Sequence[str]) -> int:
    """Run the emulated `kafka-metadata-quorum` tool and return its exit code."""
    parser = ToolParser("kafka-metadata-quorum")
    parser.add_bootstrap(last_config_wins=True)
    parser.add_argument("--bootstrap-controller", type=with_hosts, metavar="HOST:PORT")
    parser.add_argument("command", choices=["describe"])
    parser.add_actions("status", "replication")
    parser.add_argument("--human-readable", action="store_true")
    options = parser.parse_args(arguments)
    parser.allow_only_with(options, ["replication"], "human-readable")
    if options.bootstrap and options.bootstrap_controller:
        parser.error("--bootstrap-server and --bootstrap-controller cannot be used together")
    options.bootstrap = options.bootstrap or options.bootstrap_controller
    if not options.bootstrap and options.command_config is None:
        parser.error("--bootstrap-server or --bootstrap-controller is required")

    async def work(cluster: ClusterClient) -> None:
        cluster_id, response = await cluster.retry(lambda: _describe(cluster, options))
        if options.action == "status":
            _print_status(cluster_id, response)
        else:
            _print_replication(response, cluster.env.clock.time_ms() if options.human_readable else None)

    return run_with_client(options, work)


async def _describe(cluster: ClusterClient, options: Namespace) -> tuple[str, DescribeQuorumResponse]:
    """Return the cluster ID and the DescribeQuorum response."""
    endpoint_type = _CONTROLLERS if options.bootstrap_controller else _BROKERS
    request = DescribeClusterRequest(include_cluster_authorized_operations=False, endpoint_type=endpoint_type)
    nodes = await cluster.any_broker(request)
    check(nodes.error_code, "describing the cluster", nodes.error_message)
    if endpoint_type == _BROKERS:
        return nodes.cluster_id, await describe_quorum(cluster)
    # A broker forwards the request to the active controller, but another controller does not.
    leader = next((node for node in nodes.brokers if node.broker_id == nodes.controller_id), None)
    if leader is None:
        raise RequestFailed(ErrorCode.NOT_CONTROLLER, "describing the quorum", "there is no active controller")
    active = connect(options, servers=format_address(leader.host, leader.port))
    try:
        return nodes.cluster_id, await describe_quorum(active)
    finally:
        await active.close()


def _leader(quorum: DescribeQuorumResponse.Topic.Partition) -> DescribeQuorumResponse.Topic.Partition.ReplicaState:
    """Return the leader's replica state from a DescribeQuorum result.

    The observers are searched too, because a leader that is being removed from the voters is listed among them.
    """
    return next(
        replica for replica in (*quorum.current_voters, *quorum.observers) if replica.replica_id == quorum.leader_id
    )


def _print_status(cluster_id: str, response: DescribeQuorumResponse) -> None:
    quorum = response.topics[0].partitions[0]
    leader = _leader(quorum)
    slowest = min((leader, *quorum.current_voters), key=lambda voter: voter.log_end_offset)
    caught_up = leader.last_caught_up_timestamp, slowest.last_caught_up_timestamp
    endpoints = {
        node.node_id: [f"{end.name}://{format_address(end.host, end.port)}" for end in node.listeners]
        for node in response.nodes
    }

    def describe(replica: DescribeQuorumResponse.Topic.Partition.ReplicaState) -> dict[str, object]:
        entry: dict[str, object] = {"id": replica.replica_id}
        if replica.replica_directory_id != ZERO_UUID:
            entry["directoryId"] = uuid_to_text(replica.replica_directory_id)
        if endpoints.get(replica.replica_id):
            entry["endpoints"] = endpoints[replica.replica_id]
        return entry

    fields = {
        "ClusterId": cluster_id,
        "LeaderId": quorum.leader_id,
        "LeaderEpoch": quorum.leader_epoch,
        "HighWatermark": quorum.high_watermark,
        "MaxFollowerLag": leader.log_end_offset - slowest.log_end_offset,
        "MaxFollowerLagTimeMs": 0 if slowest is leader else -1 if min(caught_up) < 0 else caught_up[0] - caught_up[1],
        "CurrentVoters": json.dumps([describe(voter) for voter in quorum.current_voters]),
        "CurrentObservers": json.dumps([describe(observer) for observer in quorum.observers]),
    }
    for name, value in fields.items():
        print(f"{name + ':':24}{value}")


def _print_replication(response: DescribeQuorumResponse, now_ms: int | None) -> None:
    """Print one row for each voter and observer of the metadata quorum.

    If `now_ms` is given, timestamps are printed as ages, such as `20 ms ago`.
    """
    quorum = response.topics[0].partitions[0]
    leader = _leader(quorum)
    replicas = [
        (leader, "Leader"),
        *((voter, "Follower") for voter in quorum.current_voters if voter is not leader),
        *((observer, "Observer") for observer in quorum.observers if observer is not leader),
    ]

    def time_text(timestamp_ms: int) -> str:
        return str(timestamp_ms) if now_ms is None or timestamp_ms < 0 else f"{max(now_ms - timestamp_ms, 0)} ms ago"

    rows: list[Sequence[str]] = [_COLUMNS]
    rows += [
        (
            str(replica.replica_id),
            uuid_to_text(replica.replica_directory_id),
            str(replica.log_end_offset),
            str(leader.log_end_offset - replica.log_end_offset),
            time_text(replica.last_fetch_timestamp),
            time_text(replica.last_caught_up_timestamp),
            status,
        )
        for replica, status in replicas
    ]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        print("".join(f"{cell:{width}}\t" for cell, width in zip(row, widths, strict=True)))
