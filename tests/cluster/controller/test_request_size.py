"""Tests the size estimates that decide whether a controller request runs on the event loop or in the thread."""

import pytest

from blumfeld.cluster.controller.precompute import EXPENSIVE_PARTITION_COUNT, image_size, is_expensive, request_size
from blumfeld.cluster.metadata.configs import ConfigResourceType
from blumfeld.config.topics import MIN_ISR
from blumfeld.protocol.messages.allocate_producer_ids import AllocateProducerIdsRequest
from blumfeld.protocol.messages.alter_client_quotas import AlterClientQuotasRequest
from blumfeld.protocol.messages.alter_configs import AlterConfigsRequest
from blumfeld.protocol.messages.alter_partition import AlterPartitionRequest
from blumfeld.protocol.messages.alter_partition_reassignments import AlterPartitionReassignmentsRequest
from blumfeld.protocol.messages.alter_user_scram_credentials import AlterUserScramCredentialsRequest
from blumfeld.protocol.messages.assign_replicas_to_dirs import AssignReplicasToDirsRequest
from blumfeld.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest
from blumfeld.protocol.messages.broker_registration import BrokerRegistrationRequest
from blumfeld.protocol.messages.create_acls import CreateAclsRequest
from blumfeld.protocol.messages.create_partitions import CreatePartitionsRequest
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.messages.delete_acls import DeleteAclsRequest
from blumfeld.protocol.messages.delete_topics import DeleteTopicsRequest
from blumfeld.protocol.messages.elect_leaders import ElectLeadersRequest
from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest
from blumfeld.protocol.messages.list_partition_reassignments import ListPartitionReassignmentsRequest
from blumfeld.protocol.messages.metadata_log import (
    AccessControlEntryRecord,
    ClientQuotaRecord,
    ConfigRecord,
    UserScramCredentialRecord,
)
from blumfeld.protocol.messages.unregister_broker import UnregisterBrokerRequest
from tests.cluster.controller.harness import Controller, uuid
from tests.helpers.simulated_broker import build_struct

ORDERS_PARTITIONS, ALL_PARTITIONS, DEFAULT_PARTITIONS = 11, 30, 7
ACLS = 4
ACTIVE, FENCED, UNREGISTERED = 1, 2, 3
ONLINE_DIRECTORY, FAILED_DIRECTORY = uuid(101), uuid(102)


def cluster():
    controller = Controller().with_brokers(ACTIVE, log_dirs=[ONLINE_DIRECTORY])
    controller.register(FENCED)
    return controller.with_topic("orders", ORDERS_PARTITIONS, 1).with_topic(
        "bills", ALL_PARTITIONS - ORDERS_PARTITIONS, 1
    )


def acl(number):
    resource = {"resource_type": 2, "resource_name": "orders", "pattern_type": 3}
    return AccessControlEntryRecord(
        id=uuid(number), principal=f"User:{number}", host="*", operation=3, permission_type=3, **resource
    )


@pytest.fixture(scope="module")
def size_of():
    controller = cluster()
    controller.append([acl(number) for number in range(ACLS)])

    def size(request_type, version=None, **fields):
        request = build_struct(request_type, fields, request_type.VERSIONS.high if version is None else version)
        return request_size(controller.image, request, DEFAULT_PARTITIONS)

    return size


def entries(count):
    return [{}] * count


def test_a_decision_is_large_only_above_the_limit():
    assert not is_expensive(EXPENSIVE_PARTITION_COUNT)
    assert is_expensive(EXPENSIVE_PARTITION_COUNT + 1)


FIVE_PARTITIONS = [{"partitions": entries(2)}, {"partitions": entries(3)}]


@pytest.mark.parametrize(
    ("request_type", "fields", "size"),
    [
        (BrokerRegistrationRequest, {}, ALL_PARTITIONS),
        (UnregisterBrokerRequest, {}, ALL_PARTITIONS),
        (CreatePartitionsRequest, {"topics": [{"count": 20}, {"count": 40}]}, 60),
        (CreatePartitionsRequest, {"topics": [{"count": 20}, {"count": -40}]}, 21),
        (DeleteTopicsRequest, {"topics": entries(3)}, 3),
        (DeleteTopicsRequest, {"version": 5, "topic_names": ["a", "b"]}, 2),
        (AlterPartitionRequest, {"topics": FIVE_PARTITIONS}, 5),
        (AlterPartitionReassignmentsRequest, {"topics": FIVE_PARTITIONS}, 5),
        (AssignReplicasToDirsRequest, {"directories": [{"topics": FIVE_PARTITIONS}] * 2}, 10),
        (ListPartitionReassignmentsRequest, {"topics": [{"partition_indexes": [0, 1, 2]}] * 2}, 6),
        (ListPartitionReassignmentsRequest, {"topics": []}, 0),
        (ListPartitionReassignmentsRequest, {"topics": None}, ALL_PARTITIONS),
        (ElectLeadersRequest, {"topic_partitions": [{"partitions": [0, 1, 2]}] * 2}, 6),
        (ElectLeadersRequest, {"topic_partitions": []}, 0),
        (ElectLeadersRequest, {"topic_partitions": None}, ALL_PARTITIONS),
        (CreateAclsRequest, {"creations": entries(3)}, 3 + ACLS),
        (DeleteAclsRequest, {"filters": entries(3)}, 3 + ACLS),
        (AlterClientQuotasRequest, {"entries": entries(3)}, 3),
        (AlterUserScramCredentialsRequest, {"deletions": entries(2), "upsertions": entries(3)}, 5),
        (AllocateProducerIdsRequest, {}, 0),
    ],
)
def test_a_request_counts_every_entry_that_it_names_or_scans(size_of, request_type, fields, size):
    assert size_of(request_type, **fields) == size


@pytest.mark.parametrize(
    ("topic", "size"),
    [
        pytest.param({"num_partitions": 5}, 5, id="count"),
        pytest.param({"num_partitions": -1}, DEFAULT_PARTITIONS, id="default"),
        pytest.param({"num_partitions": -2}, 1, id="invalid count"),
        pytest.param({"num_partitions": -1, "assignments": entries(3)}, 3, id="assignments"),
        pytest.param({"num_partitions": 5, "configs": entries(3)}, 8, id="configs"),
    ],
)
def test_each_new_topic_counts_its_partitions_and_configs(size_of, topic, size):
    assert size_of(CreateTopicsRequest, topics=[topic, topic]) == 2 * size


@pytest.mark.parametrize(
    ("resource_type", "resource_name", "partitions"),
    [
        (ConfigResourceType.BROKER, "", ALL_PARTITIONS),
        (ConfigResourceType.TOPIC, "orders", ORDERS_PARTITIONS),
        (ConfigResourceType.TOPIC, "unknown", 0),
    ],
)
@pytest.mark.parametrize(
    ("request_type", "names", "own_size", "may_change_min_isr"),
    [
        (IncrementalAlterConfigsRequest, [], 1, False),
        (IncrementalAlterConfigsRequest, ["retention.ms", "segment.ms"], 2, False),
        (IncrementalAlterConfigsRequest, ["retention.ms", MIN_ISR], 2, True),
        # AlterConfigs removes the configs that it does not name.
        (AlterConfigsRequest, [], 1, True),
        (AlterConfigsRequest, ["retention.ms", "segment.ms"], 2, True),
    ],
)
def test_a_config_change_counts_partitions_only_if_it_may_change_their_min_isr(
    size_of, resource_type, resource_name, partitions, request_type, names, own_size, may_change_min_isr
):
    configs = [{"name": name} for name in names]
    resource = {"resource_type": resource_type, "resource_name": resource_name, "configs": configs}
    size = own_size + (partitions if may_change_min_isr else 0)
    assert size_of(request_type, resources=[resource, resource]) == 2 * size


@pytest.mark.parametrize(
    ("broker_id", "fields", "size"),
    [
        pytest.param(ACTIVE, {}, 0, id="ordinary"),
        pytest.param(FENCED, {}, 0, id="unfencing"),
        pytest.param(ACTIVE, {"want_shut_down": True}, 0, id="controlled shutdown"),
        pytest.param(ACTIVE, {"want_fence": True}, ALL_PARTITIONS, id="fencing"),
        pytest.param(FENCED, {"want_fence": True}, 0, id="already fenced"),
        pytest.param(UNREGISTERED, {"want_fence": True}, 0, id="unregistered"),
        pytest.param(ACTIVE, {"offline_log_dirs": [FAILED_DIRECTORY]}, 0, id="known failure"),
        pytest.param(ACTIVE, {"offline_log_dirs": [FAILED_DIRECTORY, ONLINE_DIRECTORY]}, ALL_PARTITIONS, id="failure"),
    ],
)
def test_a_heartbeat_counts_partitions_only_if_it_moves_all_leaders_at_once(size_of, broker_id, fields, size):
    assert size_of(BrokerHeartbeatRequest, broker_id=broker_id, **fields) == size


def test_each_kind_of_entry_adds_to_the_size_of_the_image():
    controller = cluster()
    assert image_size(controller.image) == ALL_PARTITIONS + len(controller.image.configs.resources)
    quota = {"entity": [{"entity_type": "user", "entity_name": "ann"}], "key": "producer_byte_rate", "value": 1.0}
    for record in (
        acl(0),
        ConfigRecord(resource_type=ConfigResourceType.TOPIC, resource_name="orders", name="retention.ms", value="1"),
        build_struct(ClientQuotaRecord, quota, 0),
        UserScramCredentialRecord(
            name="ann", mechanism=1, salt=b"s", stored_key=b"k", server_key=b"k", iterations=4096
        ),
    ):
        before = image_size(controller.image)
        controller.append([record])
        assert image_size(controller.image) == before + 1, record
