"""Create a coordinator's internal topic on first use and wait for it to appear in the metadata.

Invariants:
- At most one creation is in progress.
- A waiter resumes when the topic is in the local metadata, when the creation fails, or when its timeout expires.
- A repeated creation error is logged only once, because clients retry continually.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.cluster.controller.default_replication import (
    CLUSTER_DEFAULT,
    FULL_FACTOR,
    FULL_MIN_ISR,
    TARGET_FACTOR,
    TARGET_MIN_ISR,
    TARGETS,
    factor_for,
    is_defaulted,
)
from blumfeld.cluster.membership.controller_channel import ControllerUnavailable
from blumfeld.config.topics import MIN_ISR
from blumfeld.env.shielding import shield
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.partitioning import partition_for

if TYPE_CHECKING:
    from blumfeld.cluster.membership.controller_channel import ControllerChannel
    from blumfeld.cluster.metadata.cluster import ClusterImage
    from blumfeld.cluster.metadata.topics import TopicsImage
    from blumfeld.config.kafka_config import Config
    from blumfeld.protocol.messages.create_topics import CreateTopicsResponse

_log = logging.getLogger("blumfeld.coordinator.internal_topic")

CREATE_TIMEOUT_MS = 30_000
_ACCEPTED = (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS)


class Replication(NamedTuple):
    """The replication factor of a new internal topic, and the topic configs that depend on it."""

    factor: int
    configs: Mapping[str, str]


def replication_of(config: Config, cluster: ClusterImage, prefix: str) -> Replication:
    """Return the replication factor and related configs with which to create an internal topic.

    A replication factor that the user has configured is used unchanged. Otherwise the factor depends on the number of
    registered brokers, and the controller increases it as more brokers join. Such a topic is expanding until it has
    three replicas.

    The first row that applies chooses `min.insync.replicas`. "Later" is the value that the controller sets when an
    expanding topic has three replicas. The size is unknown if the factor is a default that assumes a single broker.

    | `PREFIX.min.isr` | Topic                    | At creation                             | Later         |
    |------------------|--------------------------|-----------------------------------------|---------------|
    | Does not exist   | Expanding, size unknown  | Not set                                 | The cluster's |
    | Does not exist   | Any other                | Not set                                 |               |
    | Set by the user  | Any                      | That value, at most the eventual factor |               |
    | A default        | Three or more replicas   | 2                                       |               |
    | A default        | Expanding, size unknown  | 1                                       | 2             |
    | A default        | Any other                | That value, at most the factor          | At least 2    |

    Args:
        config: The broker's configuration.
        cluster: The registered brokers.
        prefix: The prefix of the topic's broker properties, such as `transaction.state.log`.
    """
    factor_name, min_isr_name = f"{prefix}.replication.factor", f"{prefix}.min.isr"
    factor, is_expanding, is_size_unknown = config.int(factor_name), False, False
    if is_defaulted(config, factor_name):
        minimum = factor if config.is_given(factor_name) else 1
        factor = factor_for(cluster, minimum)
        is_expanding = factor < FULL_FACTOR
        is_size_unknown = is_expanding and minimum == 1
    configs = {TARGET_FACTOR: str(FULL_FACTOR)} if is_expanding else {}

    uses_cluster_min_isr = min_isr_name not in config
    if uses_cluster_min_isr:
        if is_size_unknown:
            configs[TARGET_MIN_ISR] = CLUSTER_DEFAULT
        return Replication(factor, configs)

    min_isr = config.int(min_isr_name)
    is_set_by_user = not is_defaulted(config, min_isr_name)
    if is_set_by_user:
        eventual_factor = FULL_FACTOR if is_expanding else factor
        configs[MIN_ISR] = str(min(min_isr, eventual_factor))
    elif factor >= FULL_FACTOR:
        configs[MIN_ISR] = str(FULL_MIN_ISR)
    elif is_size_unknown:
        configs[MIN_ISR] = "1"
        configs[TARGET_MIN_ISR] = str(FULL_MIN_ISR)
    else:
        configs[MIN_ISR] = str(min(min_isr, factor))
        if is_expanding and min_isr < FULL_MIN_ISR:
            configs[TARGET_MIN_ISR] = str(FULL_MIN_ISR)
    return Replication(factor, configs)


class InternalTopic:
    """An internal topic that is created on demand.

    Args:
        name: The topic's name.
        partitions: The partition count to create the topic with.
        replication: Returns how the topic is replicated; called when the topic is created.
        configs: The configs to create the topic with.
        controller: The channel for the CreateTopics request.
    """

    def __init__(
        self,
        name: str,
        *,
        partitions: int,
        replication: Callable[[], Replication],
        configs: Mapping[str, str],
        controller: ControllerChannel,
    ) -> None:
        self.name = name
        self._partitions = partitions
        self._replication = replication
        self._configs = configs
        self._controller = controller
        self._exists = False
        self._creation: asyncio.Task[bool] | None = None
        self._in_metadata: asyncio.Event = asyncio.Event()
        self._last_error: str | None = None
        """The error of the last failed creation."""

    @property
    def exists(self) -> bool:
        """Whether the topic is in this broker's metadata."""
        return self._exists

    @property
    def partitions(self) -> int:
        """The topic's actual partition count, or the configured count if the topic does not exist yet."""
        return self._partitions

    def partition_for(self, key: str) -> int:
        """Return the partition for a group ID, transactional ID or share partition key."""
        return partition_for(key, self._partitions)

    def apply(self, topics: TopicsImage) -> None:
        """Update the topic's existence and partition count from new metadata."""
        topic = topics.get(self.name)
        self._exists = topic is not None
        if topic is not None:
            self._partitions = len(topic.partitions)
            self._in_metadata.set()
        else:
            self._in_metadata.clear()

    async def ensure(self, timeout_ms: int) -> bool:
        """Create the topic if necessary, and wait up to `timeout_ms` for it to appear in the metadata.

        Return whether the topic exists in this broker's metadata.
        """
        if self._exists:
            return True
        if self._creation is None or self._creation.done():
            self._creation = asyncio.get_running_loop().create_task(self._create())
        creation = self._creation
        arrival = asyncio.ensure_future(self._wait_for_metadata(creation))
        try:
            await asyncio.wait({arrival}, timeout=timeout_ms / 1000)
            if arrival.done():
                arrival.result()
        finally:
            arrival.cancel()
        return self._exists

    async def stop(self) -> None:
        """Cancel any creation in progress."""
        creation, self._creation = self._creation, None
        if creation is not None:
            creation.cancel()
            await asyncio.gather(creation, return_exceptions=True)

    async def _wait_for_metadata(self, creation: asyncio.Task[bool]) -> None:
        if await shield(creation):
            await self._in_metadata.wait()

    async def _create(self) -> bool:
        factor, configs = self._replication()
        try:
            result = await self._send(factor, configs)
            if result.error_code == ErrorCode.INVALID_CONFIG and not TARGETS.isdisjoint(configs):
                # Controllers of Apache Kafka and of earlier releases do not expand topics, and reject the targets.
                result = await self._send(factor, {name: configs[name] for name in configs if name not in TARGETS})
        except ControllerUnavailable as error:
            return self._failed(str(error))
        if result.error_code in _ACCEPTED:
            return True
        return self._failed(result.error_message or ErrorCode(result.error_code).text)

    async def _send(self, factor: int, configs: Mapping[str, str]) -> CreateTopicsResponse.Topic:
        topic = CreateTopicsRequest.Topic(
            name=self.name,
            num_partitions=self._partitions,
            replication_factor=factor,
            assignments=[],
            configs=[
                CreateTopicsRequest.Topic.Config(name=name, value=value)
                for name, value in {**self._configs, **configs}.items()
            ],
        )
        request = CreateTopicsRequest(topics=[topic], timeout_ms=CREATE_TIMEOUT_MS)
        response = await self._controller.send(request, timeout_ms=CREATE_TIMEOUT_MS)
        return response.topics[0]

    def _failed(self, error: str) -> bool:
        if error != self._last_error:
            _log.warning("Failed to create internal topic %s: %s", self.name, error)
        self._last_error = error
        return False
