"""An adapter that gives the group coordinator the topics and group configs of the broker's metadata image."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import TYPE_CHECKING

from blumfeld.cluster.metadata.configs import ConfigResource, ConfigResourceType
from blumfeld.coordinator.group.modern.metadata import Topic

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence

    from blumfeld.cluster.metadata.delta import MetadataDelta
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.metadata.topics import TopicImage
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.config.kafka_config import Config


_log = logging.getLogger(__name__)

_NO_CONFIGS: Mapping[str, str] = {}


class ImageMetadata:
    """The group coordinator's view of the replica manager's current metadata image."""

    def __init__(self, replicas: ReplicaManager, config: Config) -> None:
        self._config = config
        self._replicas = replicas

    @property
    def version(self) -> int:
        return self._replicas.image.offset

    def topic(self, name: str) -> Topic | None:
        return _topic(self._replicas.image.topics.get(name))

    def topic_by_id(self, topic_id: bytes) -> Topic | None:
        return _topic(self._replicas.image.topics.get_by_id(topic_id))

    def names(self) -> Collection[str]:
        return self._replicas.image.topics.ids.keys()

    def racks(self, topic_id: bytes) -> Iterator[Sequence[str]]:
        image = self._replicas.image
        topic = image.topics.get_by_id(topic_id)
        if topic is None:
            return
        racks = {broker.id: broker.rack for broker in image.cluster.brokers.values() if broker.rack is not None}
        for index in range(len(topic.partitions)):
            partition = topic.partitions.get(index)
            yield [racks[replica] for replica in partition.replicas if replica in racks] if partition else ()

    def configs(self, group_id: str) -> Mapping[str, str]:
        configs = self._replicas.image.configs
        stored = configs.of(ConfigResource(ConfigResourceType.GROUP, group_id)) if configs.resources else _NO_CONFIGS
        if not stored:
            return stored
        from blumfeld.config.group_options import within_bounds

        return within_bounds(self._config, stored)

    def warn_of_capped_configs(self, changed: Iterable[ConfigResource], image: MetadataImage) -> None:
        """Log each config of the changed groups that is outside this broker's bounds."""
        for resource in changed:
            if resource.type != ConfigResourceType.GROUP:
                continue
            from blumfeld.config.group_options import overriding_properties

            stored = image.configs.of(resource)
            for name, bound in overriding_properties(self._config, stored).items():
                _log.warning(
                    "Group %r sets %s=%s, but gets %d because of the broker's %s. Change one of the two",
                    resource.name,
                    name,
                    stored[name],
                    self._config.int(bound),
                    bound,
                )


def changed_topics(delta: MetadataDelta) -> set[str]:
    """Return the topics that were created or deleted, gained partitions, or had their replicas changed."""
    if delta.topics is None:
        return set()
    names = {topic.name for topic in delta.topics.deleted.values()}
    for topic, index, partition in delta.topics.changed_partitions():
        before = topic.previous_partition(index)
        if before is None or before.replicas != partition.replicas:
            names.add(topic.name)
    return names


def _topic(image: TopicImage | None) -> Topic | None:
    return None if image is None else Topic(image.name, image.id, len(image.partitions))
