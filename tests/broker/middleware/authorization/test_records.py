"""Tests for the authorization of requests that write and read records."""

import pytest

from blumfeld.broker.middleware.authorization.authorized_request import AuthorizedRequest
from blumfeld.broker.middleware.authorization.records import produce
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.security.authorizer import AclIndex, Permissions
from blumfeld.security.principal import Principal
from tests.broker.api.admin_harness import Admin


def authorize_produce_to_empty_name(version):
    admin = Admin()
    permissions = Permissions(AclIndex([]), Principal("User", "alice"), "127.0.0.1", lambda _: None)
    topic = ProduceRequest.Topic(name="", partition_data=[ProduceRequest.Topic.Partition(index=0, records=None)])
    request = ProduceRequest(transactional_id=None, acks=1, timeout_ms=1_000, topic_data=[topic])
    context = admin.context(request, version)
    return produce(AuthorizedRequest(permissions, admin.broker, context, request, lambda *_: "handled"))


@pytest.mark.parametrize("version", [3, 12])
def test_empty_topic_name_needs_authorization(version):
    [topic] = authorize_produce_to_empty_name(version).responses
    assert [part.error_code for part in topic.partition_responses] == [ErrorCode.TOPIC_AUTHORIZATION_FAILED]


def test_unknown_topic_id_is_left_to_the_handler():
    assert authorize_produce_to_empty_name(13) == "handled"
