"""Sends admin requests to the controller harness."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_partition_reassignments import AlterPartitionReassignmentsRequest
from blumfeld.protocol.messages.controller_registration import ControllerRegistrationRequest
from blumfeld.protocol.messages.elect_leaders import ElectLeadersRequest, ElectLeadersResponse
from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest
from blumfeld.protocol.messages.update_features import UpdateFeaturesRequest
from tests.cluster.controller.harness import Controller, uuid

UPGRADE, SAFE, UNSAFE = 1, 2, 3


def update(controller: Controller, *changes: tuple[str, int, int], **more: Any) -> tuple[ErrorCode, str | None]:
    version = more.pop("version", None)
    request = UpdateFeaturesRequest(
        feature_updates=[
            UpdateFeaturesRequest.FeatureUpdate(feature=name, max_version_level=level, upgrade_type=kind)
            for name, level, kind in changes
        ],
        **more,
    )
    response = controller.send(request, version)
    return ErrorCode(response.error_code), response.error_message


def register_controller(controller: Controller, node_id: int, levels: tuple[int, int]) -> None:
    response = controller.send(
        ControllerRegistrationRequest(
            controller_id=node_id,
            incarnation_id=uuid(node_id),
            zk_migration_ready=False,
            listeners=[
                ControllerRegistrationRequest.Listener(name="CONTROLLER", host="h", port=1, security_protocol=0)
            ],
            features=[
                ControllerRegistrationRequest.Feature(
                    name="metadata.version", min_supported_version=levels[0], max_supported_version=levels[1]
                )
            ],
        )
    )
    assert response.error_code == ErrorCode.NONE


TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP = 2, 4, 8, 16, 32
SET, DELETE, APPEND, SUBTRACT = range(4)


def change(
    controller: Controller, kind: int, name: str, *changes: tuple[str, int, str | None], validate_only: bool = False
) -> tuple[ErrorCode, str | None]:
    response = controller.send(
        IncrementalAlterConfigsRequest(
            resources=[
                IncrementalAlterConfigsRequest.Resource(
                    resource_type=kind,
                    resource_name=name,
                    configs=[
                        IncrementalAlterConfigsRequest.Resource.Config(
                            name=key, config_operation=operation, value=value
                        )
                        for key, operation, value in changes
                    ],
                )
            ],
            validate_only=validate_only,
        )
    )
    [answer] = response.responses
    assert (answer.resource_type, answer.resource_name) == (kind, name)
    return ErrorCode(answer.error_code), answer.error_message


def set_topic_config(controller: Controller, topic: str, key: str, value: str) -> None:
    assert change(controller, TOPIC, topic, (key, SET, value))[0] is ErrorCode.NONE


PREFERRED, UNCLEAN = 0, 1


def elect(controller: Controller, kind: int, **partitions: list[int]) -> Any:
    wanted = [
        ElectLeadersRequest.TopicPartitions(topic=topic, partitions=indexes) for topic, indexes in partitions.items()
    ]
    response: ElectLeadersResponse = controller.send(
        ElectLeadersRequest(election_type=kind, topic_partitions=wanted or None)
    )
    return {
        (result.topic, part.partition_id): ErrorCode(part.error_code)
        for result in response.replica_election_results
        for part in result.partition_result
    }


def reassign(
    controller: Controller, replicas: Sequence[int] | None, index: int = 0, name: str = "orders", **changes: Any
) -> tuple[ErrorCode, str | None]:
    partition = AlterPartitionReassignmentsRequest.Topic.Partition(
        partition_index=index, replicas=None if replicas is None else list(replicas)
    )
    request = AlterPartitionReassignmentsRequest(
        topics=[AlterPartitionReassignmentsRequest.Topic(name=name, partitions=[partition])], **changes
    )
    response = controller.send(request)
    assert response.error_code == ErrorCode.NONE
    answer = response.responses[0].partitions[0]
    return ErrorCode(answer.error_code), answer.error_message
