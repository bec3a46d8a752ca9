"""Reports the log directory of each replica to the controller (KIP-858).

Only replicas whose directory is missing or wrong in the metadata are reported. The controller infers the directory of a
broker that has only one.

Invariants:
- At most one AssignReplicasToDirs request is in flight.
- An assignment is sent again until it is acknowledged. A newer assignment of a replica replaces the older one.
- No task runs while no assignment is pending.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.metadata.directories import LOST_DIRECTORY
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.assign_replicas_to_dirs import (
    AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse,
)

if TYPE_CHECKING:
    from blumfeld.cluster.membership.controller_channel import ControllerChannel
    from blumfeld.cluster.replica.follower_state import Membership

_log = logging.getLogger("blumfeld.cluster.directory_assignments")

REQUEST_TIMEOUT_MS: Final = 10_000.0
RETRY_BACKOFF_S: Final = 0.5
MAX_PER_REQUEST: Final = 2_000

_Directory = AssignReplicasToDirsRequest.Directory
_Replica = tuple[bytes, int]


class DirectoryAssignments:
    """Reports the log directory of each replica to the controller, retrying until it is acknowledged.

    This corresponds to Kafka's `AssignmentsManager`.

    Args:
        channel: The channel to the active controller.
        membership: This broker's ID and epoch.
    """

    def __init__(self, channel: ControllerChannel, membership: Membership) -> None:
        self._channel = channel
        self._membership = membership
        self._pending: dict[_Replica, bytes] = {}
        self._sender: asyncio.Task[None] | None = None
        self._stopped = False
        self._acknowledged = asyncio.Event()

    def submit(self, topic_id: bytes, index: int, directory_id: bytes) -> None:
        """Queue the assignment of a replica to a log directory."""
        self._pending[topic_id, index] = directory_id
        if self._sender is None and not self._stopped:
            self._sender = asyncio.get_running_loop().create_task(self._send())

    async def wait_for_lost_replica_reports(self) -> None:
        """Wait until the controller has acknowledged every replica that was reported as lost."""
        while LOST_DIRECTORY in self._pending.values():
            self._acknowledged.clear()
            await self._acknowledged.wait()

    async def stop(self) -> None:
        """Cancel the sender task. Assignments submitted afterwards are not sent."""
        self._stopped = True
        if self._sender is not None:
            self._sender.cancel()
            await asyncio.wait([self._sender])

    async def _send(self) -> None:
        from blumfeld.cluster.membership.controller_channel import ControllerUnavailable

        try:
            while self._pending:
                sent = dict(list(self._pending.items())[:MAX_PER_REQUEST])
                try:
                    response = await self._channel.send(self._request(sent), timeout_ms=REQUEST_TIMEOUT_MS)
                except ControllerUnavailable as error:
                    _log.info("Directory assignments are delayed because the controller is unavailable: %s", error)
                else:
                    if response.error_code == ErrorCode.NONE:
                        self._handle_response(sent, response)
                        self._acknowledged.set()
                if self._pending:
                    await asyncio.sleep(RETRY_BACKOFF_S)
        finally:
            self._sender = None

    def _request(self, sent: dict[_Replica, bytes]) -> AssignReplicasToDirsRequest:
        directories: dict[bytes, dict[bytes, list[_Directory.Topic.Partition]]] = {}
        for (topic_id, index), directory_id in sent.items():
            partitions = directories.setdefault(directory_id, {}).setdefault(topic_id, [])
            partitions.append(_Directory.Topic.Partition(partition_index=index))
        return AssignReplicasToDirsRequest(
            broker_id=self._membership.node_id,
            broker_epoch=self._membership.broker_epoch,
            directories=[
                _Directory(id=d, topics=[_Directory.Topic(topic_id=t, partitions=p) for t, p in topics.items()])
                for d, topics in directories.items()
            ],
        )

    def _handle_response(self, sent: dict[_Replica, bytes], response: AssignReplicasToDirsResponse) -> None:
        """Handle an AssignReplicasToDirs response by removing the acknowledged assignments from the pending set.

        An assignment with a partition-level error is removed too, and is not retried. Such an error means that the
        replica was moved or deleted.
        """
        for directory in response.directories:
            for topic in directory.topics:
                for result in topic.partitions:
                    replica = (topic.topic_id, result.partition_index)
                    if self._pending.get(replica) == sent.get(replica) == directory.id:
                        del self._pending[replica]
