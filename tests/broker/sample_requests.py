"""A sample request for every API, and the broker that serves them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from blumfeld.broker.api_table import SERVED
from blumfeld.env.environment import Env
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.consumer_protocol import ConsumerProtocolSubscription
from blumfeld.protocol.primitives import ZERO_UUID
from blumfeld.protocol.records import Record, build_batch
from blumfeld.protocol.schema import Request
from blumfeld.rpc.node_client import NodeClient
from blumfeld.testing import Cluster

PRODUCE_REFUSED = (0, 1, 2)
CASES = [
    (ApiKey(key), version)
    for key, api in SERVED.items()
    for version in range(api.first_version, api.last_version + 1)
    if not (key == ApiKey.PRODUCE and version in PRODUCE_REFUSED)
]


class BrokerHarness:
    """A broker with a populated topic, and a way to send requests to it."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        kafka = cluster.kafka
        self.topic = kafka.topic(partitions=2)
        kafka.produce(self.topic, b"value", key=b"key")
        topic = kafka._run(kafka._cluster.topic(self.topic))
        self.topic_id = topic.topic_id
        self.epoch = topic.partitions[0].leader_epoch
        self.sequence = 0

    async def update(self, request: Request, version: int) -> Any:
        host, _, port = self.cluster.bootstrap_servers.partition(":")
        link = NodeClient(Env.real(), host, int(port), client_id="every-version", request_timeout_ms=60_000)
        try:
            return await link.send(request, max_version=version)
        finally:
            link.close()
            await asyncio.sleep(0)


def build(kind: type[Request], **fields: Any) -> Request:
    return kind(**fields)


def named(scene: BrokerHarness, kind: type[Any], version: int, by_id: int, **fields: Any) -> Any:
    """Build a topic entry that uses the topic ID from version `by_id` on and the name before that."""
    field = "topic" if any(field.name == "topic" for field in kind.fields) else "name"
    identity = {"topic_id": scene.topic_id} if version >= by_id else {field: scene.topic}
    return kind(**identity, **fields)


def produce(scene: BrokerHarness, kind: Any, version: int) -> Request:
    batch = build_batch([Record(0, 1_700_000_000_000, b"k", b"v")])
    partitions = [kind.Topic.Partition(index=0, records=batch), kind.Topic.Partition(index=77, records=batch)]
    topic = named(scene, kind.Topic, version, 13, partition_data=partitions)
    return build(kind, acks=1, timeout_ms=1000, topic_data=[topic])


def fetch(scene: BrokerHarness, kind: Any, version: int) -> Request:
    def partition(index: int, offset: int) -> Any:
        return kind.Topic.Partition(partition=index, fetch_offset=offset, partition_max_bytes=1 << 20)

    topic = named(scene, kind.Topic, version, 13, partitions=[partition(0, 0), partition(1, 999), partition(9, 0)])
    isolation = {"isolation_level": 1}
    session = {"session_id": 0, "session_epoch": 0} if version >= 7 else {}
    return build(kind, max_wait_ms=0, min_bytes=0, topics=[topic], **isolation, **session)


def list_offsets(scene: BrokerHarness, kind: Any, version: int) -> Request:
    partitions = [kind.Topic.Partition(partition_index=p, timestamp=t) for p, t in ((0, -1), (1, 0), (9, -2))]
    return build(kind, replica_id=-1, topics=[kind.Topic(name=scene.topic, partitions=partitions)])


def metadata(scene: BrokerHarness, kind: Any, version: int) -> Request:
    topics = [kind.Topic(name=scene.topic), kind.Topic(name="no-such-topic")]
    more = {"allow_auto_topic_creation": False} if version >= 4 else {}
    return build(kind, topics=topics[: 1 if version < 4 else 2], **more)


def offset_commit(scene: BrokerHarness, kind: Any, version: int) -> Request:
    partitions = [kind.Topic.Partition(partition_index=p, committed_offset=3, committed_metadata="m") for p in (0, 9)]
    topic = named(scene, kind.Topic, version, 10, partitions=partitions)
    return build(kind, group_id="committed", topics=[topic])


def offset_fetch(scene: BrokerHarness, kind: Any, version: int) -> Request:
    if version >= 8:
        topic = named(scene, kind.Group.Topic, version, 10, partition_indexes=[0, 9])
        groups = [kind.Group(group_id="committed", topics=[topic]), kind.Group(group_id="other", topics=None)]
        return build(kind, groups=groups)
    return build(kind, group_id="committed", topics=[kind.Topic(name=scene.topic, partition_indexes=[0, 9])])


def find_coordinator(scene: BrokerHarness, kind: Any, version: int) -> Request:
    return build(kind, coordinator_keys=["g", ""]) if version >= 4 else build(kind, key="g")


def join_group(scene: BrokerHarness, kind: Any, version: int) -> Request:
    subscription = b"\x00\x01" + ConsumerProtocolSubscription(topics=[scene.topic]).encode(1)
    protocols = [kind.Protocol(name="range", metadata=subscription)]
    more = {"rebalance_timeout_ms": 1000} if version >= 1 else {}
    return build(
        kind,
        group_id=f"join-{version}",
        session_timeout_ms=6000,
        member_id="",
        protocol_type="consumer",
        protocols=protocols,
        **more,
    )


def with_group(**fields: Any) -> Callable[[BrokerHarness, Any, int], Request]:
    return lambda scene, kind, version: build(kind, group_id="no-such-group", **fields)


def leave_group(scene: BrokerHarness, kind: Any, version: int) -> Request:
    if version >= 3:
        members = [kind.Member(member_id="m", group_instance_id=None), kind.Member(member_id="", group_instance_id="i")]
        return build(kind, group_id="g", members=members)
    return build(kind, group_id="g", member_id="m")


def create_topics(scene: BrokerHarness, kind: Any, version: int) -> Request:
    def topic(name: str, **more: Any) -> Any:
        fields = {"num_partitions": 1, "replication_factor": 1, "assignments": [], "configs": [], **more}
        return kind.Topic(name=name, **fields)

    config = kind.Topic.Config(name="retention.ms", value="1000")
    topics = [topic(f"made-{version}", configs=[config]), topic(scene.topic), topic("bad/name")]
    return build(kind, topics=topics, timeout_ms=5000)


def delete_topics(scene: BrokerHarness, kind: Any, version: int) -> Request:
    if version >= 6:
        topics = [kind.Topic(name="nothing", topic_id=ZERO_UUID), kind.Topic(name=None, topic_id=b"x" * 16)]
        return build(kind, topics=topics, timeout_ms=1000)
    return build(kind, topic_names=["nothing"], timeout_ms=1000)


def delete_records(scene: BrokerHarness, kind: Any, version: int) -> Request:
    partitions = [kind.Topic.Partition(partition_index=p, offset=0) for p in (0, 9)]
    return build(kind, topics=[kind.Topic(name=scene.topic, partitions=partitions)], timeout_ms=1000)


def init_producer_id(scene: BrokerHarness, kind: Any, version: int) -> Request:
    return build(kind, transactional_id=None, transaction_timeout_ms=1000)


def offset_for_leader_epoch(scene: BrokerHarness, kind: Any, version: int) -> Request:
    partitions = [kind.Topic.Partition(partition=p, leader_epoch=scene.epoch) for p in (0, 9)]
    replica = {"replica_id": -1} if version >= 3 else {}
    return build(kind, topics=[kind.Topic(topic=scene.topic, partitions=partitions)], **replica)


def describe_configs(scene: BrokerHarness, kind: Any, version: int) -> Request:
    def resource(kind_of: int, name: str) -> Any:
        return kind.Resource(resource_type=kind_of, resource_name=name, configuration_keys=None)

    more = {"include_documentation": True} if version >= 3 else {}
    resources = [resource(2, scene.topic), resource(2, "nothing"), resource(4, "1"), resource(99, "what")]
    return build(kind, resources=resources, include_synonyms=True, **more)


def alter_configs(scene: BrokerHarness, kind: Any, version: int) -> Request:
    configs = [kind.Resource.Config(name="retention.ms", value="777")]
    resources = [
        kind.Resource(resource_type=2, resource_name=name, configs=configs) for name in (scene.topic, "nothing")
    ]
    return build(kind, resources=resources, validate_only=True)


def incremental_alter_configs(scene: BrokerHarness, kind: Any, version: int) -> Request:
    configs = [kind.Resource.Config(name="retention.ms", config_operation=0, value="777")]
    resources = [
        kind.Resource(resource_type=2, resource_name=name, configs=configs) for name in (scene.topic, "nothing")
    ]
    return build(kind, resources=resources, validate_only=True)


def create_partitions(scene: BrokerHarness, kind: Any, version: int) -> Request:
    topics = [kind.Topic(name=name, count=3, assignments=None) for name in (scene.topic, "nothing")]
    return build(kind, topics=topics, timeout_ms=1000, validate_only=True)


def offset_delete(scene: BrokerHarness, kind: Any, version: int) -> Request:
    partitions = [kind.Topic.Partition(partition_index=0)]
    return build(kind, group_id="nothing", topics=[kind.Topic(name=scene.topic, partitions=partitions)])


def describe_topic_partitions(scene: BrokerHarness, kind: Any, version: int) -> Request:
    return build(kind, topics=[kind.Topic(name=scene.topic), kind.Topic(name="nothing")])


def describe_producers(scene: BrokerHarness, kind: Any, version: int) -> Request:
    return build(kind, topics=[kind.Topic(name=scene.topic, partition_indexes=[0, 9])])


def describe_quorum(scene: BrokerHarness, kind: Any, version: int) -> Request:
    topic = kind.Topic(topic_name="__cluster_metadata", partitions=[kind.Topic.Partition(partition_index=0)])
    return build(kind, topics=[topic])


def update_features(scene: BrokerHarness, kind: Any, version: int) -> Request:
    update = kind.FeatureUpdate(feature="nothing", max_version_level=1)
    more = {"validate_only": True} if version >= 1 else {}
    return build(kind, feature_updates=[update], **more)


def elect_leaders(scene: BrokerHarness, kind: Any, version: int) -> Request:
    topics = [kind.TopicPartitions(topic=scene.topic, partitions=[0, 9])]
    return build(kind, topic_partitions=topics, timeout_ms=1000)


def alter_partition_reassignments(scene: BrokerHarness, kind: Any, version: int) -> Request:
    partition = kind.Topic.Partition(partition_index=0, replicas=None)
    return build(kind, topics=[kind.Topic(name=scene.topic, partitions=[partition])], timeout_ms=1000)


def add_partitions_to_txn(scene: BrokerHarness, kind: Any, version: int) -> Request:
    from blumfeld.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnTopic

    topics = [AddPartitionsToTxnTopic(name=scene.topic, partitions=[0, 9])]
    who = {"transactional_id": "nobody", "producer_id": 5, "producer_epoch": 0, "topics": topics}
    if version >= 4:
        return build(kind, transactions=[kind.Transaction(**who)])
    return build(kind, **{f"v3_and_below_{name}": value for name, value in who.items()})


def write_txn_markers(scene: BrokerHarness, kind: Any, version: int) -> Request:
    topic = kind.Marker.Topic(name=scene.topic, partition_indexes=[0, 9])
    ended = {"producer_id": 5, "producer_epoch": 0, "transaction_result": True, "coordinator_epoch": 0}
    return build(kind, markers=[kind.Marker(topics=[topic], **ended)])


def txn_offset_commit(scene: BrokerHarness, kind: Any, version: int) -> Request:
    partitions = [kind.Topic.Partition(partition_index=p, committed_offset=3, committed_metadata="m") for p in (0, 9)]
    topics = [kind.Topic(name=scene.topic, topic_id=scene.topic_id, partitions=partitions)]
    return build(kind, transactional_id="nobody", group_id="g", producer_id=5, producer_epoch=0, topics=topics)


def consumer_group_heartbeat(scene: BrokerHarness, kind: Any, version: int) -> Request:
    topics = {"subscribed_topic_names": [scene.topic, "no-such-topic"], "topic_partitions": []}
    return build(kind, group_id="consumers", member_id="m", member_epoch=0, rebalance_timeout_ms=1000, **topics)


def share_group_heartbeat(scene: BrokerHarness, kind: Any, version: int) -> Request:
    topics = [scene.topic, "no-such-topic"]
    return build(kind, group_id="shared", member_id="m", member_epoch=0, subscribed_topic_names=topics)


def share_fetch(scene: BrokerHarness, kind: Any, version: int) -> Request:
    partitions = [kind.Topic.Partition(partition_index=index, acknowledgement_batches=[]) for index in (0, 9)]
    topics = [kind.Topic(topic_id=scene.topic_id, partitions=partitions)]
    limits = {"max_wait_ms": 0, "min_bytes": 0, "max_bytes": 1 << 20, "max_records": 10, "batch_size": 10}
    session = {"member_id": "m", "share_session_epoch": 0, "forgotten_topics_data": []}
    return build(kind, group_id="shared", topics=topics, **limits, **session)


def share_acknowledge(scene: BrokerHarness, kind: Any, version: int) -> Request:
    batch = kind.Topic.Partition.AcknowledgementBatch(first_offset=0, last_offset=0, acknowledge_types=[1])
    partitions = [kind.Topic.Partition(partition_index=index, acknowledgement_batches=[batch]) for index in (0, 9)]
    topics = [kind.Topic(topic_id=scene.topic_id, partitions=partitions)]
    return build(kind, group_id="shared", member_id="m", share_session_epoch=-1, topics=topics)


def of_share_states(**fields: Any) -> Callable[[BrokerHarness, Any, int], Request]:
    """Return a builder of share state requests for one existing and one unknown partition."""

    def ask(scene: BrokerHarness, kind: Any, version: int) -> Request:
        partitions = [kind.Topic.Partition(partition=index, **fields) for index in (0, 9)]
        return build(kind, group_id="kept", topics=[kind.Topic(topic_id=scene.topic_id, partitions=partitions)])

    return ask


def describe_share_group_offsets(scene: BrokerHarness, kind: Any, version: int) -> Request:
    topics = [kind.Group.Topic(topic_name=name, partitions=[0, 9]) for name in (scene.topic, "no-such-topic")]
    return build(kind, groups=[kind.Group(group_id="shared", topics=topics), kind.Group(group_id="g", topics=None)])


def alter_share_group_offsets(scene: BrokerHarness, kind: Any, version: int) -> Request:
    partitions = [kind.Topic.Partition(partition_index=index, start_offset=0) for index in (0, 9)]
    return build(kind, group_id="altered", topics=[kind.Topic(topic_name=scene.topic, partitions=partitions)])


def alter_replica_log_dirs(scene: BrokerHarness, kind: Any, version: int) -> Request:
    return build(kind, dirs=[kind.Dir(path="/nowhere", topics=[kind.Dir.Topic(name=scene.topic, partitions=[0, 9])])])


def alter_client_quotas(scene: BrokerHarness, kind: Any, version: int) -> Request:
    entity = kind.Entry.Entity(entity_type="user", entity_name=None)
    return build(kind, entries=[kind.Entry(entity=[entity], ops=[])], validate_only=True)


def create_acls(scene: BrokerHarness, kind: Any, version: int) -> Request:
    acl = kind.Creation(
        resource_type=2, resource_name="t", principal="User:a", host="*", operation=3, permission_type=3
    )
    return build(kind, creations=[acl])


ANY_ACL = {
    "resource_type_filter": 1,
    "resource_name_filter": None,
    "pattern_type_filter": 1,
    "principal_filter": None,
    "host_filter": None,
    "operation": 1,
    "permission_type": 1,
}


def with_unknown_producer(**fields: Any) -> Callable[[BrokerHarness, Any, int], Request]:
    return lambda scene, kind, version: build(
        kind, transactional_id="nobody", producer_id=5, producer_epoch=0, **fields
    )


REQUESTS: dict[ApiKey, Callable[[BrokerHarness, Any, int], Request]] = {
    ApiKey.PRODUCE: produce,
    ApiKey.FETCH: fetch,
    ApiKey.LIST_OFFSETS: list_offsets,
    ApiKey.METADATA: metadata,
    ApiKey.OFFSET_COMMIT: offset_commit,
    ApiKey.OFFSET_FETCH: offset_fetch,
    ApiKey.FIND_COORDINATOR: find_coordinator,
    ApiKey.JOIN_GROUP: join_group,
    ApiKey.HEARTBEAT: with_group(generation_id=1, member_id="m"),
    ApiKey.LEAVE_GROUP: leave_group,
    ApiKey.SYNC_GROUP: with_group(generation_id=1, member_id="m", assignments=[]),
    ApiKey.DESCRIBE_GROUPS: lambda _, kind, version: build(kind, groups=["committed", "nothing"]),
    ApiKey.LIST_GROUPS: lambda _, kind, version: build(kind),
    ApiKey.SASL_HANDSHAKE: lambda _, kind, version: build(kind, mechanism="PLAIN"),
    ApiKey.SASL_AUTHENTICATE: lambda _, kind, version: build(kind, auth_bytes=b"token"),
    ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS: lambda _, kind, version: build(kind, users=[kind.User(name="nobody")]),
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS: lambda _, kind, version: build(
        kind, deletions=[kind.Deletion(name="nobody", mechanism=1)], upsertions=[]
    ),
    ApiKey.API_VERSIONS: lambda _, kind, version: build(
        kind, **({"client_software_name": "t", "client_software_version": "1"} if version >= 3 else {})
    ),
    ApiKey.CREATE_TOPICS: create_topics,
    ApiKey.DELETE_TOPICS: delete_topics,
    ApiKey.DELETE_RECORDS: delete_records,
    ApiKey.INIT_PRODUCER_ID: init_producer_id,
    ApiKey.ADD_PARTITIONS_TO_TXN: add_partitions_to_txn,
    ApiKey.ADD_OFFSETS_TO_TXN: with_unknown_producer(group_id="g"),
    ApiKey.END_TXN: with_unknown_producer(committed=True),
    ApiKey.WRITE_TXN_MARKERS: write_txn_markers,
    ApiKey.TXN_OFFSET_COMMIT: txn_offset_commit,
    ApiKey.DESCRIBE_TRANSACTIONS: lambda _, kind, version: build(kind, transactional_ids=["nobody"]),
    ApiKey.LIST_TRANSACTIONS: lambda _, kind, version: build(kind, state_filters=[], producer_id_filters=[]),
    ApiKey.OFFSET_FOR_LEADER_EPOCH: offset_for_leader_epoch,
    ApiKey.DESCRIBE_ACLS: lambda _, kind, version: build(kind, **ANY_ACL),
    ApiKey.CREATE_ACLS: create_acls,
    ApiKey.DELETE_ACLS: lambda _, kind, version: build(kind, filters=[kind.Filter(**ANY_ACL)]),
    ApiKey.DESCRIBE_CONFIGS: describe_configs,
    ApiKey.ALTER_CONFIGS: alter_configs,
    ApiKey.ALTER_REPLICA_LOG_DIRS: alter_replica_log_dirs,
    ApiKey.DESCRIBE_LOG_DIRS: lambda _, kind, version: build(kind, topics=None),
    ApiKey.CREATE_PARTITIONS: create_partitions,
    ApiKey.CREATE_DELEGATION_TOKEN: lambda _, kind, version: build(kind, renewers=[], max_lifetime_ms=-1),
    ApiKey.RENEW_DELEGATION_TOKEN: lambda _, kind, version: build(kind, hmac=b"-", renew_period_ms=-1),
    ApiKey.EXPIRE_DELEGATION_TOKEN: lambda _, kind, version: build(kind, hmac=b"-", expiry_time_period_ms=-1),
    ApiKey.DESCRIBE_DELEGATION_TOKEN: lambda _, kind, version: build(kind, owners=None),
    ApiKey.DELETE_GROUPS: lambda _, kind, version: build(kind, groups_names=["nothing"]),
    ApiKey.ELECT_LEADERS: elect_leaders,
    ApiKey.INCREMENTAL_ALTER_CONFIGS: incremental_alter_configs,
    ApiKey.ALTER_PARTITION_REASSIGNMENTS: alter_partition_reassignments,
    ApiKey.LIST_PARTITION_REASSIGNMENTS: lambda _, kind, version: build(kind, topics=None, timeout_ms=1000),
    ApiKey.OFFSET_DELETE: offset_delete,
    ApiKey.DESCRIBE_CLIENT_QUOTAS: lambda _, kind, version: build(kind, components=[], strict=False),
    ApiKey.ALTER_CLIENT_QUOTAS: alter_client_quotas,
    ApiKey.DESCRIBE_QUORUM: describe_quorum,
    ApiKey.ADD_RAFT_VOTER: lambda _, kind, version: build(
        kind, cluster_id=None, timeout_ms=1000, voter_id=77, voter_directory_id=ZERO_UUID, listeners=[]
    ),
    ApiKey.REMOVE_RAFT_VOTER: lambda _, kind, version: build(
        kind, cluster_id=None, voter_id=77, voter_directory_id=ZERO_UUID
    ),
    ApiKey.UPDATE_FEATURES: update_features,
    ApiKey.DESCRIBE_CLUSTER: lambda _, kind, version: build(kind),
    ApiKey.DESCRIBE_PRODUCERS: describe_producers,
    ApiKey.UNREGISTER_BROKER: lambda _, kind, version: build(kind, broker_id=77),
    ApiKey.UNREGISTER_CONTROLLER: lambda _, kind, version: build(kind, controller_id=77),
    ApiKey.LIST_CONFIG_RESOURCES: lambda _, kind, version: build(kind),
    ApiKey.DESCRIBE_TOPIC_PARTITIONS: describe_topic_partitions,
    ApiKey.CONSUMER_GROUP_HEARTBEAT: consumer_group_heartbeat,
    ApiKey.CONSUMER_GROUP_DESCRIBE: lambda _, kind, version: build(kind, group_ids=["consumers", "nothing"]),
    ApiKey.STREAMS_GROUP_HEARTBEAT: with_group(member_id="m", member_epoch=-1, endpoint_information_epoch=0),
    ApiKey.STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE: with_group(member_id="m", topology_epoch=0),
    ApiKey.STREAMS_GROUP_DESCRIBE: lambda _, kind, version: build(kind, group_ids=["nothing"]),
    ApiKey.SHARE_GROUP_HEARTBEAT: share_group_heartbeat,
    ApiKey.SHARE_GROUP_DESCRIBE: lambda _, kind, version: build(kind, group_ids=["shared", "nothing"]),
    ApiKey.SHARE_FETCH: share_fetch,
    ApiKey.SHARE_ACKNOWLEDGE: share_acknowledge,
    ApiKey.INITIALIZE_SHARE_GROUP_STATE: of_share_states(state_epoch=1, start_offset=0),
    ApiKey.READ_SHARE_GROUP_STATE: of_share_states(leader_epoch=0),
    ApiKey.WRITE_SHARE_GROUP_STATE: of_share_states(state_epoch=1, leader_epoch=0, start_offset=0, state_batches=[]),
    ApiKey.DELETE_SHARE_GROUP_STATE: of_share_states(),
    ApiKey.READ_SHARE_GROUP_STATE_SUMMARY: of_share_states(leader_epoch=-1),
    ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS: describe_share_group_offsets,
    ApiKey.ALTER_SHARE_GROUP_OFFSETS: alter_share_group_offsets,
    ApiKey.DELETE_SHARE_GROUP_OFFSETS: lambda scene, kind, version: build(
        kind, group_id="shared", topics=[kind.Topic(topic_name=scene.topic)]
    ),
}
