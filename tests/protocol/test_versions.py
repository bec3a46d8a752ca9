"""The table of served versions repeats the message declarations, and must equal them."""

from __future__ import annotations

from blumfeld.broker.api_table import SERVED
from blumfeld.broker.controller_apis import controller_table
from blumfeld.protocol import versions
from blumfeld.protocol.keys import REMOVED_KEYS, ApiKey, request_class, response_class

NOT_SERVED = REMOVED_KEYS | {ApiKey.GET_TELEMETRY_SUBSCRIPTIONS, ApiKey.PUSH_TELEMETRY}


def test_served_versions_equal_the_declared_versions() -> None:
    for message_class in (request_class, response_class):
        declared = {key: tuple(message_class(key).VERSIONS) for key in ApiKey if key not in NOT_SERVED}
        assert declared[ApiKey.INIT_PRODUCER_ID] == (0, 6)
        declared[ApiKey.INIT_PRODUCER_ID] = (0, 5)
        assert declared[ApiKey.PRODUCE][0] == 3
        declared[ApiKey.PRODUCE] = (0, declared[ApiKey.PRODUCE][1])
        assert declared == versions.SERVED_VERSIONS
    assert list(versions.SERVED_VERSIONS) == sorted(versions.SERVED_VERSIONS)


def test_every_api_of_the_table_is_served_by_a_listener() -> None:
    assert SERVED.keys() | controller_table().keys() == versions.SERVED_VERSIONS.keys()


def first_versions_of_topic_ids(struct):
    for field in struct.fields:
        if field.name == "topic_id":
            yield field.versions.low
        elif isinstance(field.type, type):
            yield from first_versions_of_topic_ids(field.type)


def test_topic_id_versions_equal_the_declared_versions() -> None:
    constants = {name: value for name, value in vars(versions).items() if name.endswith("_TOPIC_ID_VERSION")}
    assert constants
    for name, version in constants.items():
        request = request_class(ApiKey[name.removesuffix("_TOPIC_ID_VERSION")])
        assert set(first_versions_of_topic_ids(request)) == {version}, name
