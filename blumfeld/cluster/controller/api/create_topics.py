"""Handles CreateTopics (19).

`cluster/controller/replica_placer.py` chooses the replicas and `config_rules.py` validates the configs.

Invariants:
- Topic creation is atomic. All topics of a request are written in one batch, each as a TopicRecord followed by its
  ConfigRecords and PartitionRecords.
- The initial ISR consists of the active replicas in assignment order, and its first member is the leader. A topic is
  rejected if a partition would have no active replica.
- A partition count or replication factor of -1 selects this controller's default (KIP-464). A manual assignment
  requires both to be -1.
- One request creates at most 10,000 partitions.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.cluster.controller.api.elections import default_directory
from blumfeld.cluster.controller.assignments import (
    check_has_active_replica,
    new_partition,
    validate_manual_assignment,
)
from blumfeld.cluster.controller.decision import MAX_RECORDS_PER_OPERATION, ApiError, ControllerState, Decision
from blumfeld.cluster.controller.replica_placer import ReplicaPlacer, usable_brokers
from blumfeld.cluster.controller.topic_names import CollisionIndex, invalid_topic_name
from blumfeld.cluster.metadata.configs import ConfigResource
from blumfeld.cluster.metadata.topics import PartitionRegistration
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.internal_topics import METADATA_TOPIC
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest, CreateTopicsResponse
from blumfeld.protocol.messages.metadata_log import ConfigRecord, TopicRecord

if TYPE_CHECKING:
    from blumfeld.protocol.schema import Record


class NewTopic(NamedTuple):
    """The response entry and metadata records of a topic that passed validation."""

    result: CreateTopicsResponse.Topic
    records: list[Record]


def create_topics(state: ControllerState, request: CreateTopicsRequest) -> Decision[CreateTopicsResponse]:
    """Create the requested topics. Each topic succeeds or fails independently."""
    if _requested_partition_count(request, state.settings.default_partitions) > MAX_RECORDS_PER_OPERATION:
        message = "Excessively large number of partitions per request."
        return Decision([], _error_response(request, ErrorCode.POLICY_VIOLATION, message))
    creator = _TopicCreator(state)
    results: list[CreateTopicsResponse.Topic] = []
    records: list[Record] = []
    counts = Counter(topic.name for topic in request.topics)
    for topic in request.topics:
        if counts[topic.name] > 1 or topic.name == METADATA_TOPIC:
            continue
        result = creator.create(topic)
        if isinstance(result, ApiError):
            results.append(_error_result(topic.name, result))
        else:
            results.append(result.result)
            records.extend(result.records)
    duplicate = ApiError(ErrorCode.INVALID_REQUEST, "Duplicate topic name.")
    results.extend(_error_result(name, duplicate) for name, count in counts.items() if count > 1)
    if counts[METADATA_TOPIC] == 1:
        prohibited = f"Creation of internal topic {METADATA_TOPIC} is prohibited."
        results.append(_error_result(METADATA_TOPIC, ApiError(ErrorCode.INVALID_REQUEST, prohibited)))
    if request.validate_only:
        records = []
    return Decision(records, CreateTopicsResponse(topics=results))


def _requested_partition_count(request: CreateTopicsRequest, default: int) -> int:
    return sum(
        len(topic.assignments) or (default if topic.num_partitions == -1 else max(topic.num_partitions, 0))
        for topic in request.topics
    )


def _error_response(request: CreateTopicsRequest, code: ErrorCode, message: str) -> CreateTopicsResponse:
    return CreateTopicsResponse(topics=[_error_result(topic.name, ApiError(code, message)) for topic in request.topics])


def _error_result(name: str, error: ApiError) -> CreateTopicsResponse.Topic:
    return CreateTopicsResponse.Topic(
        name=name, error_code=error.code, error_message=error.message, num_partitions=-1, replication_factor=-1
    )


class _TopicCreator:
    """Builds the metadata records for the topics in one CreateTopics request.

    Partition states and config descriptions are cached, so that topics with equal values share the same objects.
    """

    def __init__(self, state: ControllerState) -> None:
        self._controller_state = state
        self._cluster = state.image.cluster
        self._collisions = CollisionIndex(state.image.topics)
        self._by_lowercase_name = (
            {name.lower(): name for name in state.image.topics.ids} if state.settings.disk_ignores_case else None
        )
        self._placement = ReplicaPlacer(usable_brokers(self._cluster), state.entropy)
        self._default_factor = state.settings.replication.factor(
            self._cluster, state.settings.default_replication_factor
        )
        self._directory_of = default_directory(self._cluster)
        self._registrations: dict[tuple[int, ...], PartitionRegistration] = {}
        self._descriptions: dict[tuple[tuple[str, str], ...], list[CreateTopicsResponse.Topic.Config]] = {}

    def create(self, topic: CreateTopicsRequest.Topic) -> NewTopic | ApiError:
        error = self._validate_name(topic.name)
        if error is not None:
            return error
        configs = self._configs(topic)
        if isinstance(configs, ApiError):
            return configs
        partitions = self._manual_partitions(topic) if topic.assignments else self._place_partitions(topic)
        if isinstance(partitions, ApiError):
            return partitions
        error = self._controller_state.record_mutations(len(partitions))
        if error is not None:
            return error
        if topic.replication_factor == -1 and not topic.assignments:
            settings = self._controller_state.settings
            configs |= settings.replication.targets(self._default_factor, len(settings.voter_ids))
        topic_id = self._controller_state.entropy.uuid()
        records: list[Record] = [TopicRecord(name=topic.name, topic_id=topic_id)]
        resource = ConfigResource.topic(topic.name)
        records.extend(
            ConfigRecord(resource_type=resource.type, resource_name=resource.name, name=name, value=value)
            for name, value in configs.items()
        )
        records.extend(partition.to_record(topic_id, index) for index, partition in enumerate(partitions))
        result = CreateTopicsResponse.Topic(
            name=topic.name,
            topic_id=topic_id,
            error_code=ErrorCode.NONE,
            error_message=None,
            num_partitions=len(partitions),
            replication_factor=len(partitions[0].replicas),
            configs=self._describe_configs(configs),
        )
        if self._by_lowercase_name is not None:
            self._by_lowercase_name[topic.name.lower()] = topic.name
        return NewTopic(result, records)

    def _describe_configs(self, configs: Mapping[str, str]) -> list[CreateTopicsResponse.Topic.Config]:
        """Return the effective configs of a new topic, as the CreateTopics response lists them.

        Topics with equal configs share one list.
        """
        key = tuple(sorted(configs.items()))
        found = self._descriptions.get(key)
        if found is None:
            found = self._descriptions[key] = [
                CreateTopicsResponse.Topic.Config(
                    name=entry.name,
                    value=entry.value,
                    read_only=entry.read_only,
                    config_source=entry.source,
                    is_sensitive=entry.sensitive,
                )
                for entry in self._controller_state.settings.configs.describe_new_topic(
                    self._controller_state.image, configs
                )
            ]
        return found

    def _validate_name(self, name: str) -> ApiError | None:
        invalid = invalid_topic_name(name)
        if self._controller_state.image.topics.get(name) is not None:
            return ApiError(ErrorCode.TOPIC_ALREADY_EXISTS, f"Topic '{name}' already exists.")
        if invalid is not None:
            return ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, invalid)
        colliding = self._collisions.colliding(name)
        if colliding is not None:
            message = f"Topic '{name}' collides with existing topic: {colliding}"
            return ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, message)
        if self._by_lowercase_name is not None and (colliding := self._by_lowercase_name.get(name.lower())):
            message = (
                f"Topic '{name}' collides with existing topic: {colliding}. The names differ only in case, and the "
                "file system of the log directory is case-insensitive. Choose another name."
            )
            return ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, message)
        return None

    def _configs(self, topic: CreateTopicsRequest.Topic) -> dict[str, str] | ApiError:
        configs = {config.name: config.value for config in topic.configs}
        nulls = [name for name, value in configs.items() if value is None]
        if nulls:
            message = f"Null value not supported for topic configs: {','.join(nulls)}"
            return ApiError(ErrorCode.INVALID_CONFIG, message)
        overrides = {name: value for name, value in configs.items() if value is not None}
        error = self._controller_state.settings.configs.validate(
            self._controller_state.image, ConfigResource.topic(topic.name), overrides
        )
        return error if error.is_failure else overrides

    def _place_partitions(self, topic: CreateTopicsRequest.Topic) -> list[PartitionRegistration] | ApiError:
        if topic.replication_factor < -1 or topic.replication_factor == 0:
            return ApiError(
                ErrorCode.INVALID_REPLICATION_FACTOR,
                "Replication factor must be larger than 0, or -1 to use the default value.",
            )
        if topic.num_partitions < -1 or topic.num_partitions == 0:
            return ApiError(
                ErrorCode.INVALID_PARTITIONS, "Number of partitions was set to an invalid non-positive value."
            )
        settings = self._controller_state.settings
        count = settings.default_partitions if topic.num_partitions == -1 else topic.num_partitions
        factor = self._default_factor if topic.replication_factor == -1 else topic.replication_factor
        assignments = self._placement.place(count, factor)
        if isinstance(assignments, ApiError):
            message = f"Unable to replicate the partition {factor} time(s): {assignments.message}"
            return assignments._replace(message=message)
        return [self._registration(replicas) for replicas in assignments]

    def _manual_partitions(self, topic: CreateTopicsRequest.Topic) -> list[PartitionRegistration] | ApiError:
        if topic.replication_factor != -1:
            return ApiError(
                ErrorCode.INVALID_REQUEST,
                "A manual partition assignment was specified, but replication factor was not set to -1.",
            )
        if topic.num_partitions != -1:
            return ApiError(
                ErrorCode.INVALID_REQUEST,
                "A manual partition assignment was specified, but numPartitions was not set to -1.",
            )
        partitions: dict[int, PartitionRegistration] = {}
        factor: int | None = None
        for assignment in topic.assignments:
            index = assignment.partition_index
            if index in partitions:
                return ApiError(
                    ErrorCode.INVALID_REPLICA_ASSIGNMENT,
                    f"Found multiple manual partition assignments for partition {index}",
                )
            error = validate_manual_assignment(self._cluster, assignment.broker_ids, factor)
            error = error or check_has_active_replica(self._cluster, assignment.broker_ids, index)
            if error is not None:
                return error
            factor = len(assignment.broker_ids)
            partitions[index] = self._registration(assignment.broker_ids)
        if sorted(partitions) != list(range(len(partitions))):
            return ApiError(
                ErrorCode.INVALID_REPLICA_ASSIGNMENT,
                "partitions should be a consecutive 0-based integer sequence",
            )
        return [partitions[index] for index in range(len(partitions))]

    def _registration(self, replicas: Iterable[int]) -> PartitionRegistration:
        """Return the initial state of a new partition with the given replicas.

        The result is cached, so partitions with the same replica list share one object.
        """
        replicas = tuple(replicas)
        registration = self._registrations.get(replicas)
        if registration is None:
            registration = new_partition(self._cluster, replicas, tuple(map(self._directory_of, replicas)))
            self._registrations[replicas] = registration
        return registration
