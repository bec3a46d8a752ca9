"""Logs the partitions that min.insync.replicas has stalled, and new topics that one stopped broker would stall.

Only metadata changes and the periodic ISR check run this code, so it costs a produce request nothing.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.controller.default_replication import FULL_FACTOR, TARGET_FACTOR
from blumfeld.config.listeners import format_address
from blumfeld.config.min_isr import MinIsr, command_options, min_isr_origin

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.topics import TopicsDelta
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.env.clock import Clock

_log = logging.getLogger("blumfeld.cluster.replicas")
REPEAT_INTERVAL_S: Final = 300.0
"""The minimum time between two warnings that the same topic is stalled."""


class MinIsrLog:
    """The warnings about the partitions that this broker leads. The generators yield between partitions."""

    def __init__(self, replicas: ReplicaManager, clock: Clock, listener: str) -> None:
        self._listener = listener
        self._replicas = replicas
        self._clock = clock
        self._quiet_until: dict[bytes, float] = {}

    def apply_steps(self, delta: TopicsDelta) -> Iterator[None]:
        """Check the changed partitions, after the replica manager has applied the change."""
        for topic, index, registration in delta.changed_partitions():
            partition = self._replicas.find(topic.id, index)
            if partition is None or not partition.is_leader:
                continue
            if topic.created and index == 0:
                self._check_new_topic(partition, len(registration.replicas))
            # After an outage or a reassignment, followers need time to join the ISR. Leave those to the periodic check.
            previous = topic.previous_partition(index)
            if previous is None or (previous.has_leader and previous.replicas == registration.replicas):
                self._check(partition)
            yield

    def check_steps(self) -> Iterator[None]:
        """Check all partitions."""
        now = self._clock.monotonic()
        self._quiet_until = {topic_id: end for topic_id, end in self._quiet_until.items() if now < end}
        for partition in list(self._replicas.all()):
            if partition.is_leader:
                self._check(partition)
                yield

    def _check_new_topic(self, partition: Partition, replicas: int) -> None:
        # The controller adds replicas to a topic that was created before all brokers had registered.
        is_growing = TARGET_FACTOR in self._replicas.image.configs.of_topic(partition.topic)
        if is_growing and partition.leader_state.min_in_sync < FULL_FACTOR:
            return
        if advice := self._minimum(partition).without_spare(replicas):
            _log.warning("%s", advice)

    def _check(self, partition: Partition) -> None:
        state = partition.leader_state
        if state.is_under_min_isr and partition.topic_id not in self._quiet_until:
            self._quiet_until[partition.topic_id] = self._clock.monotonic() + REPEAT_INTERVAL_S
            replicas = [self._replicas.membership.node_id, *state.followers]
            _log.warning("%s", self._minimum(partition).stalled(partition.index, replicas, state.isr.committed))

    def _minimum(self, partition: Partition) -> MinIsr:
        image = self._replicas.image
        origin = min_isr_origin(self._replicas.config, image.configs.of_topic(partition.topic))
        broker = image.cluster.brokers.get(self._replicas.membership.node_id)
        listeners = {} if broker is None else broker.listeners
        endpoint = listeners.get(self._listener)
        if endpoint is not None and endpoint.security_protocol:  # it may accept only the credentials of nodes
            endpoint = next((other for other in listeners.values() if other is not endpoint), endpoint)
        options = ""
        if endpoint is not None:
            address = format_address(endpoint.host, endpoint.port)
            options = command_options(address, "FILE" if endpoint.security_protocol else None)
        return MinIsr(partition.topic, partition.leader_state.min_in_sync, origin, options)
