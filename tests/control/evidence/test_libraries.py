"""Tests of the recognition of client libraries by their API versions."""

import pytest

from blumfeld.control.evidence.events import Closed, to_json
from blumfeld.control.evidence.libraries import named_events, recognise


def versions(text):
    return [(api, int(version)) for api, version in (word.split(":") for word in text.split())]


@pytest.mark.parametrize(
    ("used", "expected"),
    [
        ("API_VERSIONS:2 METADATA:6 PRODUCE:7", "kafkajs"),
        ("API_VERSIONS:2 METADATA:6 JOIN_GROUP:5 FETCH:11", "kafkajs"),
        ("API_VERSIONS:0 METADATA:5 PRODUCE:7", "aiokafka"),
        ("API_VERSIONS:0 METADATA:5 JOIN_GROUP:5 FETCH:4", "aiokafka"),
        pytest.param("API_VERSIONS:0 METADATA:6 PRODUCE:7", "", id="kafka-go"),
        pytest.param("API_VERSIONS:0 METADATA:0 METADATA:1 PRODUCE:7", "", id="kafka-python-2.0-or-aiokafka-0.12"),
        pytest.param("METADATA:5 PRODUCE:7 FETCH:11", "", id="sarama-without-api-versions"),
        pytest.param("API_VERSIONS:2 METADATA:6 PRODUCE:6", "", id="pinned-to-kafka-2.0"),
        pytest.param("API_VERSIONS:2 METADATA:7 PRODUCE:7", "", id="pinned-to-kafka-2.1"),
        pytest.param("API_VERSIONS:2 METADATA:6", "", id="too-few-requests"),
        pytest.param("API_VERSIONS:0 API_VERSIONS:2 METADATA:6 PRODUCE:7", "", id="shared-client-id"),
    ],
)
def test_a_library_is_recognised_only_by_its_whole_signature(used, expected):
    assert recognise(versions(used)) == expected


def test_the_versions_of_all_brokers_count_and_a_reported_name_stays():
    def log(used, *software):
        common = {"connection": "1", "client_id": "shop", "version": "", "own": False, "at_ms": 0, "sequence": 0}
        events = [to_json(Closed(**common, software=name)) for name in software]
        return {
            "cluster_id": "c",
            "log": used,
            "events": events,
            "api_versions": [["shop", *v] for v in versions(used)],
        }

    events = named_events([log("API_VERSIONS:2 METADATA:6"), log("PRODUCE:7", "", "librdkafka")])
    assert [event.software for event in events] == ["kafkajs", "librdkafka"]
