"""Record a cluster's topics and schemas before a test, and remove the test's additions afterwards."""

from __future__ import annotations

from collections.abc import Callable

from blumfeld.client.errors import RequestFailed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.registry import SCHEMAS_TOPIC
from blumfeld.testing.helpers import notices
from blumfeld.testing.isolation import registry_cleanup
from blumfeld.testing.kafka import Kafka, connection_of


class Baseline:
    """The topics and schemas that outlive a test.

    On an external cluster, it considers only the topics that the client created.
    """

    def __init__(self, kafka: Kafka) -> None:
        self._cluster = connection_of(kafka).cluster
        self.topics = self._list_topics(kafka)
        has_schemas = self._cluster and (self._cluster.registry or SCHEMAS_TOPIC in self.topics)
        self._schemas = registry_cleanup.save(kafka) if has_schemas else None

    def _list_topics(self, kafka: Kafka) -> set[str]:
        return set(kafka.topics() if self._cluster else kafka.created_topics())

    def extend(self, before: Baseline, after: Baseline) -> None:
        """Also keep what was added between two later states."""
        self.topics |= after.topics - before.topics
        if added := [record for record in after._schemas or () if record not in (before._schemas or ())]:
            self._schemas = [*(self._schemas or ()), *added]

    def exclude(self, topics: set[str], is_excluded: Callable[[int], bool]) -> None:
        """Do not keep these topics, or the schema changes for whose time in Unix ms `is_excluded` is true."""
        self.topics -= topics
        if self._schemas:
            self._schemas = [record for record in self._schemas if not is_excluded(record.timestamp)]

    def restore(self, kafka: Kafka) -> set[str]:
        """Restore the schemas, delete the other topics, and return the names of those topics."""
        if self._cluster and self._cluster.registry:
            registry_cleanup.restore(kafka, self._schemas)
        created = self._list_topics(kafka) - self.topics
        for name in created:
            try:
                kafka.delete_topic(name)
            except RequestFailed as error:
                if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                    notices.note(
                        f"the cleanup could not delete the topic {name} ({error.code.name}), so later tests can see "
                        "its records. Set kafka_isolation = records, which deletes no named topic.",
                        "cleanup failed",
                    )
        return created
