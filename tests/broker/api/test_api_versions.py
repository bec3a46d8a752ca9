"""Tests the check of the cluster ID and node ID in ApiVersions (KIP-1242)."""

import pytest

from blumfeld.broker.api.api_versions import api_versions
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.api_versions import ApiVersionsRequest
from tests.broker.api.admin_harness import CLUSTER_ID, Admin


@pytest.mark.parametrize(
    ("cluster_id", "node_id", "expected"),
    [
        (None, -1, ErrorCode.NONE),
        (CLUSTER_ID, 1, ErrorCode.NONE),
        (CLUSTER_ID, 2, ErrorCode.REBOOTSTRAP_REQUIRED),
        ("another-cluster", 1, ErrorCode.REBOOTSTRAP_REQUIRED),
        (CLUSTER_ID, -1, ErrorCode.INVALID_REQUEST),
        (None, 1, ErrorCode.INVALID_REQUEST),
    ],
)
async def test_a_client_that_expects_another_broker_must_bootstrap_again(cluster_id, node_id, expected):
    request = ApiVersionsRequest(
        client_software_name="test", client_software_version="1", cluster_id=cluster_id, node_id=node_id
    )
    admin = Admin(node_id=1)
    admin.channel.kraft_version = 0
    response = await admin.call(api_versions, request)
    assert response.error_code == expected
    assert bool(response.api_keys) == (expected == ErrorCode.NONE)
