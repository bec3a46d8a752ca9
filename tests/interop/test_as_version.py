"""`--as-version`: clients get the APIs and features of an older Apache Kafka release.

api_versions_3.9.1.json is the ApiVersions response of a real Apache Kafka 3.9.1 broker in KRaft mode.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer

from blumfeld.config.tables.own import KAFKA_RELEASES
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.api_versions import ApiVersionsRequest
from blumfeld.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from blumfeld.protocol.messages.metadata import MetadataRequest
from blumfeld.protocol.messages.update_features import UpdateFeaturesRequest
from blumfeld.protocol.releases import RELEASES
from blumfeld.testing import Cluster
from tests.helpers.raw import Closed, Raw, decoded, framed
from tests.launch.brokers import failed_start_output, running

HELLO = ApiVersionsRequest(client_software_name="test", client_software_version="1")


def test_option_accepts_exactly_the_known_releases():
    assert KAFKA_RELEASES == RELEASES
    assert "one of 3.0" in failed_start_output("--as-version", "2.8")


def test_api_versions_match_apache_kafka_3_9(tmp_path):
    expected = json.loads(Path(__file__).with_name("api_versions_3.9.1.json").read_text())
    with running(tmp_path, "--as-version", "3.9.1") as broker, Raw(broker.kafka.bootstrap_servers) as raw:
        response = raw.ask(HELLO, 4)
        assert {ApiKey(api.api_key).name: api.max_version for api in response.api_keys} == expected
        assert next(api for api in response.api_keys if api.api_key == ApiKey.FETCH).min_version == 4
        assert {f.name: f.max_version for f in response.supported_features} == {
            "kraft.version": 1,
            "metadata.version": 21,
        }
        assert {f.name for f in response.finalized_features} <= {"kraft.version", "metadata.version"}
        raw.send(framed(HELLO, 5, 9))
        assert decoded(raw.receive(), HELLO, 0, 9).error_code == ErrorCode.UNSUPPORTED_VERSION


@pytest.mark.parametrize(("release", "metadata", "share", "api_versions"), [("4.3", 30, 1, 4), ("4.4", 33, 2, 5)])
def test_recent_releases_show_their_own_feature_levels(release, metadata, share, api_versions):
    with Cluster(as_version=release) as cluster, Raw(cluster.bootstrap_servers) as raw:
        response = raw.ask(HELLO, api_versions)
    supported = {feature.name: feature.max_version for feature in response.supported_features}
    assert (supported["metadata.version"], supported["share.version"]) == (metadata, share)
    assert {feature.name: feature.max_version_level for feature in response.finalized_features} == supported
    assert {api.api_key: api.max_version for api in response.api_keys}[ApiKey.API_VERSIONS] == api_versions


@pytest.mark.kafka(as_version="3.9")
def test_newer_features_are_rejected(kafka):
    with Raw(kafka.bootstrap_servers) as raw:
        heartbeat = ConsumerGroupHeartbeatRequest(group_id="g", member_id="", member_epoch=0)
        assert raw.ask(heartbeat, 0).error_code == ErrorCode.UNSUPPORTED_VERSION
        assert "--as-version" in raw.ask(UpdateFeaturesRequest(feature_updates=[]), 1).error_message
        with pytest.raises(Closed):
            raw.ask(MetadataRequest(topics=[]), 13)


@pytest.mark.slow
def test_cluster_as_version_3_0_replicates_and_serves_transactions():
    with Cluster(3, as_version="3.0", config={"min.insync.replicas": 3}, timeout_s=60) as cluster:
        topic, servers = cluster.kafka.topic("t", partitions=3), cluster.bootstrap_servers
        producer = Producer({"bootstrap.servers": servers, "transactional.id": "t"})
        producer.init_transactions(60)
        producer.begin_transaction()
        for partition in range(3):
            producer.produce(topic, b"v", partition=partition)
        producer.commit_transaction(60)
        consumer = Consumer({"bootstrap.servers": servers, "group.id": "g", "auto.offset.reset": "earliest"})
        consumer.subscribe([topic])
        assert [message.value() for message in consumer.consume(3, 60)] == [b"v"] * 3
        consumer.close()
        cluster.kafka.produce(topic, "more")
        cluster.kafka.wait_until(lambda: len(cluster.kafka.consume(topic)) == 4, "all records are readable")
        assert "--as-version" not in cluster.logs
