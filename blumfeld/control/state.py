"""The verbs of `state`: a cluster is emptied while its clients wait.

    hold (every broker)  →  clear (the active controller; gives a metadata offset)  →  release (every broker)

Invariant: a broker that holds its clients lets them go on by itself, should nobody release them.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, cast

from blumfeld.broker.metadata.published_image import wait_for_metadata
from blumfeld.cluster.controller.decision import Decision
from blumfeld.cluster.controller.min_isr import as_configured
from blumfeld.cluster.metadata.configs import ConfigResourceType
from blumfeld.control.node import Refused
from blumfeld.protocol.messages.metadata_log import ClientQuotaRecord, ConfigRecord, RemoveTopicRecord

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker
    from blumfeld.cluster.controller.decision import Turn
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.control.node import Node
    from blumfeld.protocol.schema import Record

LONGEST_S = 30.0
POLL_S = 0.001


class Holding:
    """Whether a broker's clients wait."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._timer: asyncio.TimerHandle | None = None

    def hold(self) -> None:
        """Take requests, but begin none."""
        if self._node.clock_moved is not None:
            cast("Broker", self._node.member).groups.config.upheaval.happened = True
        for listener in self._node.listeners:
            listener.hold()
        self._cancel()
        self._timer = asyncio.get_running_loop().call_later(LONGEST_S, self.release)

    def release(self) -> None:
        """Begin those that came meanwhile."""
        if self._timer is not None:
            self._cancel()
            for listener in self._node.listeners:
                listener.serve()

    def _cancel(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


def hold(node: Node) -> None:
    """Let clients wait until `release`, half a minute at most."""
    node.part(Holding).hold()


async def release(node: Node, *, offset: int = -1) -> None:
    """Serve clients again, once the metadata are there up to an offset and groups have loaded."""
    try:
        await reach(node, offset)
        broker = cast("Broker", node.member)
        while node.clock_moved is not None and broker.groups.runtime.is_loading:  # noqa: ASYNC110  a few milliseconds
            await asyncio.sleep(POLL_S)
    finally:
        node.part(Holding).release()


async def reach(node: Node, offset: int) -> None:
    """Return when this broker goes by the metadata up to `offset`."""
    if node.clock_moved is None:  # a controller alone
        return
    broker = cast("Broker", node.member)
    if not await wait_for_metadata(broker, lambda image: image.offset >= offset, LONGEST_S * 500):
        raise Refused(f"broker {broker.node_id} has not heard of metadata offset {offset} in time")


def clear(node: Node) -> int | None:
    """Remove all topics, with what groups and transactions keep in theirs, and all configs that were set since."""

    def decide(turn: Turn) -> Decision[Any]:
        again = [as_configured(turn)] if turn.image.features.has_eligible_replicas else []
        return Decision([*without_topics(turn.image), *without_configs(turn.image), *again], None)

    return None if node.controller is None else node.controller.write(decide)


async def reset(node: Node) -> None:
    """All three, for a broker that is alone."""
    refuse_unless_alone(node)
    offset = None
    hold(node)
    try:
        offset = clear(node)
    finally:
        await release(node, offset=-1 if offset is None else offset)


def refuse_unless_alone(node: Node) -> None:
    """What one broker does by itself would leave the others behind."""
    if node.controller is None or len(node.member.image.cluster.brokers) > 1:
        raise Refused("other nodes are in this cluster: `blumfeld snapshot` and Cluster ask all of them, step by step")


def without_topics(image: MetadataImage) -> list[Record]:
    """What removes every topic."""
    return [RemoveTopicRecord(topic_id=topic_id) for topic_id in image.topics.by_id]


def without_configs(image: MetadataImage) -> list[Record]:
    """What removes the configs of all but topics, which go with these, and quotas."""
    records: list[Record] = [
        ConfigRecord(resource_type=resource.type, resource_name=resource.name, name=name, value=None)
        for resource, configs in image.configs.resources.items()
        if resource.type != ConfigResourceType.TOPIC
        for name in configs
    ]
    for entity, quotas in image.security.quotas.items():
        named = [ClientQuotaRecord.Entity(entity_type=kind, entity_name=name) for kind, name in sorted(entity, key=str)]
        records += [ClientQuotaRecord(entity=named, key=key, value=0.0, remove=True) for key in quotas]
    return records
