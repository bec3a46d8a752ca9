"""`blumfeld quorum`: show the voters and observers of the controller quorum, and add or remove a voter."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import click

from blumfeld.cli.session import NOTHING, client_command, json_option, show
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import check
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumRequest
from blumfeld.protocol.primitives import uuid_to_text

if TYPE_CHECKING:
    from blumfeld.protocol.schema import Request

TOPIC = "__cluster_metadata"
PAUSE_S = 0.2
LOOKS = 150
"""The maximum number of retries while the quorum elects a leader, as it does after its leader is removed."""


def _address(context: click.Context, parameter: click.Parameter, text: str | None) -> tuple[int, str, int] | None:
    from blumfeld.config.listeners import split_address

    if text is None:
        return None
    node, _, address = text.partition("@")
    host, port = split_address(address)
    if not node.isdigit() or not host or not port:
        raise click.BadParameter(
            "expected ID@HOST:PORT, with the controller's node ID and the address of its controller listener"
        )
    return int(node), host, port


@click.command("quorum")
@click.option(
    "--add",
    callback=_address,
    metavar="ID@HOST:PORT",
    help="Make this controller a voter. It must already be running as an observer.",
)
@click.option(
    "--remove", type=int, metavar="ID", help="Remove this controller from the voters. It can be stopped afterwards."
)
@json_option
@client_command
async def command(cluster: ClusterClient, add: tuple[int, str, int] | None, remove: int | None, as_json: bool) -> None:
    """Show the voters and observers of the controller quorum with their lag, or add or remove a voter.

    \b
    Examples:
      blumfeld quorum
      blumfeld quorum --add 4@localhost:9193
    """
    if add is not None and remove is not None:
        raise click.UsageError("--add cannot be combined with --remove. Change one voter at a time.")
    found = await describe_quorum(cluster)
    if add is not None:
        await _add(cluster, found, *add)
        found = await describe_quorum(cluster)
    elif remove is not None:
        await _remove(cluster, found, remove)
        found = await describe_quorum(cluster)
    quorum = found.topics[0].partitions[0]
    places = {node.node_id: f"{e.host}:{e.port}" for node in found.nodes for e in node.listeners[:1] if e.port}
    last = max((replica.log_end_offset for replica in quorum.current_voters), default=0)
    rows = [
        (
            replica.replica_id,
            role if replica.replica_id != quorum.leader_id else "leader",
            max(last - replica.log_end_offset, 0),
            places.get(replica.replica_id, NOTHING) if role == "voter" else NOTHING,
            uuid_to_text(replica.replica_directory_id),
        )
        for role, replicas in (("voter", quorum.current_voters), ("observer", quorum.observers))
        for replica in replicas
    ]
    show(rows, ("node", "role", "lag", "address", "directory"), as_json=as_json, headings={"directory": "directory ID"})


async def describe_quorum(cluster: ClusterClient) -> Any:
    """Return the DescribeQuorum response, retrying while the quorum has no leader."""
    topic = DescribeQuorumRequest.Topic
    asked = topic(topic_name=TOPIC, partitions=[topic.Partition(partition_index=0)])
    for pause_s in (*[PAUSE_S] * LOOKS, 0.0):
        response = await cluster.any_broker(DescribeQuorumRequest(topics=[asked]))
        check(response.error_code, "describing the quorum", response.error_message)
        partition = response.topics[0].partitions[0]
        if partition.error_code != ErrorCode.NOT_LEADER_OR_FOLLOWER or not pause_s:
            break
        await asyncio.sleep(pause_s)
    check(partition.error_code, "describing the quorum", partition.error_message)
    return response


async def _change(cluster: ClusterClient, request: Request, what: str, done: ErrorCode) -> None:
    """Send a voter change, retrying while an earlier change is uncommitted or the leader has just been elected.

    `already_applied_code` is the error that a retry gets if the change succeeded but its response was lost.
    """

    async def ask() -> None:
        response = await cluster.any_broker(request)
        if response.error_code != done:
            check(response.error_code, what, response.error_message)

    await cluster.retry(ask)


def _voters(found: Any) -> dict[int, Any]:
    return {voter.replica_id: voter for voter in found.topics[0].partitions[0].current_voters}


async def _add(cluster: ClusterClient, found: Any, node_id: int, host: str, port: int) -> None:
    from blumfeld.protocol.messages.add_raft_voter import AddRaftVoterRequest

    observers = [o for o in found.topics[0].partitions[0].observers if o.replica_id == node_id]
    if not observers:
        raise click.ClickException(
            f"Node {node_id} is not an observer of the quorum. Start it first, with "
            "controller.quorum.bootstrap.servers set to a current voter."
        )
    observer = max(observers, key=lambda observer: observer.last_fetch_timestamp)
    name = next((end.name for node in found.nodes for end in node.listeners), "CONTROLLER")
    request = AddRaftVoterRequest(
        cluster_id=None,
        timeout_ms=10_000,
        voter_id=node_id,
        voter_directory_id=observer.replica_directory_id,
        listeners=[AddRaftVoterRequest.Listener(name=name, host=host, port=port)],
    )
    done = ErrorCode.DUPLICATE_VOTER if node_id not in _voters(found) else ErrorCode.NONE
    await _change(cluster, request, f"adding controller {node_id}", done)


async def _remove(cluster: ClusterClient, found: Any, node_id: int) -> None:
    from blumfeld.protocol.messages.remove_raft_voter import RemoveRaftVoterRequest

    voters = _voters(found)
    if node_id not in voters:
        raise click.ClickException(
            f"Node {node_id} is not a voter. The voters are {', '.join(map(str, sorted(voters)))}."
        )
    request = RemoveRaftVoterRequest(
        cluster_id=None, voter_id=node_id, voter_directory_id=voters[node_id].replica_directory_id
    )
    done = ErrorCode.VOTER_NOT_FOUND if len(voters) > 1 else ErrorCode.NONE  # the last voter cannot be removed
    await _change(cluster, request, f"removing controller {node_id}", done)
