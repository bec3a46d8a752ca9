"""Tests the search for topics that a user may not describe."""

from unittest.mock import AsyncMock

import pytest

from blumfeld.client.admin.rights import hidden_topics_of
from blumfeld.client.errors import RequestFailed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_log_dirs import DescribeLogDirsResponse


async def test_an_offline_log_directory_may_hold_hidden_topics():
    """`decommission` must not say that such a broker holds no replicas."""
    healthy = DescribeLogDirsResponse.Result(error_code=ErrorCode.NONE, log_dir="/a", topics=[])
    offline = DescribeLogDirsResponse.Result(error_code=ErrorCode.KAFKA_STORAGE_ERROR, log_dir="/b", topics=[])
    cluster = AsyncMock()
    cluster.broker.return_value = DescribeLogDirsResponse(results=[healthy, offline])
    with pytest.raises(RequestFailed, match="KAFKA_STORAGE_ERROR"):
        await hidden_topics_of(cluster, 2)
