"""Connects a broker's replica manager to its fetchers, ISR changes, directory assignments and purgatory.

It also schedules the periodic check for lagging followers.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from blumfeld.cluster.metadata.cluster import ClusterImage
from blumfeld.cluster.replica.alter_partition_manager import IsrChanges
from blumfeld.cluster.replica.directory_assignments import DirectoryAssignments
from blumfeld.cluster.replica.follower_state import Membership
from blumfeld.cluster.replica.replica_fetcher import Fetchers
from blumfeld.cluster.replica.replica_manager import ReplicaManager
from blumfeld.concurrency.time_slicing import Pace
from blumfeld.security.access import OPEN

if TYPE_CHECKING:
    from collections.abc import Generator, Mapping

    from blumfeld.cluster.membership.controller_channel import ControllerChannel
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.purgatory import Purgatory
    from blumfeld.config.sources import Config
    from blumfeld.env.environment import Env
    from blumfeld.security.access import GivesAccess
    from blumfeld.storage.log_manager import LogManager


class DataPlane:
    """The replication components of one broker.

    Args:
        env: Provides the clock and the network.
        config: The broker's configuration.
        node_id: The broker's ID.
        logs: The broker's open log manager.
        purgatory: The purgatory that holds delayed requests.
        channel: The channel to the active controller.
        listener: The name of the inter-broker listener.
        access: The security settings for connecting to that listener.
    """

    def __init__(
        self,
        env: Env,
        config: Config,
        node_id: int,
        logs: LogManager,
        purgatory: Purgatory,
        channel: ControllerChannel,
        listener: str,
        access: GivesAccess = OPEN,
    ) -> None:
        self.membership = Membership(node_id, ClusterImage(), access)
        self._node_id = node_id
        self._channel = channel
        self._isr_changes = IsrChanges(channel, self.membership, env.clock, self._settle)
        self._fetchers = Fetchers(
            env,
            config,
            self.membership,
            listener,
            self._settle,
            lambda partition, offset: logs.flushed(partition.log, offset),
        )
        self._directories = DirectoryAssignments(channel, self.membership)
        self.replicas = ReplicaManager(
            logs,
            self.membership,
            env.clock,
            config,
            wake=purgatory.check,
            followed=self._fetchers,
            propose=self._isr_changes.submit,
            note_directory=self._directories.note,
        )
        self._turn: asyncio.TimerHandle | None = None
        self._pace = Pace(env.clock.monotonic)

    def registered(self, broker_epoch: int) -> None:
        """Use a new broker epoch for fetches and controller requests after this broker has registered."""
        self.membership.broker_epoch = broker_epoch
        self._channel.broker_epoch = broker_epoch
        self._fetchers.registered()

    def reconfigure(self, config: Config, image: MetadataImage) -> None:
        """Rebuild the replication throttles after a dynamic config change."""
        sending = fetching = None
        if _has_throttle(image.configs.cluster_defaults) or _has_throttle(image.configs.of_broker(self._node_id)):
            from blumfeld.cluster.replica.replication_throttle import throttles

            sending, fetching = throttles(self._node_id, config, image)
        self.replicas.throttle = sending
        self._fetchers.throttle(fetching)

    def starting(self) -> Generator[None, None, None]:
        """Start leading and following partitions, once the metadata has caught up with this broker's registration.

        The generator yields between partitions. No metadata may be applied until it is exhausted.
        """
        yield from self.replicas.beginning()
        self._schedule_turn()

    async def lost_replicas_reported(self) -> None:
        """Wait until the controller knows which replicas have lost records, so that unfencing cannot elect them."""
        await self._directories.lost_replicas_reported()

    def _schedule_turn(self) -> None:
        self._turn = asyncio.get_running_loop().call_later(self.replicas.isr_turn_s, self._isr_turn)

    async def stop(self) -> None:
        """Stop fetching and stop sending controller requests. The logs stay open, because the log manager owns them."""
        if self._turn is not None:
            self._turn.cancel()
            self._turn = None
        await self._pace.stop()
        await self.replicas.stop()
        await self._fetchers.stop()
        await self._isr_changes.stop()
        await self._directories.stop()

    def _isr_turn(self) -> None:
        self._schedule_turn()
        self._pace.do(self.replicas.shrinking_isrs())

    def _settle(self, partition: Partition) -> None:
        self.replicas.settle(partition)


def _has_throttle(configs: Mapping[str, str]) -> bool:
    return any(name.endswith(".replication.throttled.rate") for name in configs)
