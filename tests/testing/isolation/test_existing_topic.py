"""Tests which settings of an existing topic count as equal to those that a test asks for."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from blumfeld.client.admin import topic_settings
from blumfeld.client.errors import RequestFailed
from blumfeld.testing import existing_topic

CONFIGS = {"bytes": str(2**53 + 1), "ratio": "0.5", "flag": "true", "policy": "compact,delete", "unset": None}


@pytest.mark.parametrize(
    ("partitions", "replicas", "configs", "difference"),
    [
        (None, -1, {}, None),
        (-1, 2, {}, None),
        (1, 2, {"ratio": "5e-1", "flag": "True", "policy": "delete, compact", "unset": ""}, None),
        (2, -1, {}, r"has 1 partition\(s\) instead of 2\."),
        (1, 1, {}, r"has the replication factor 2 instead of 1\."),
        (1, 2, {"bytes": str(2**53)}, "has bytes=9007199254740993 instead of"),
        (1, 2, {"unset": "a"}, "has unset=None instead of a"),
        (1, 2, {"other": "1"}, "has no config other"),
    ],
)
async def test_only_another_meaning_is_a_difference(monkeypatch, partitions, replicas, configs, difference):
    describe = AsyncMock(return_value=[SimpleNamespace(name=name, value=value) for name, value in CONFIGS.items()])
    monkeypatch.setattr(topic_settings, "Configs", lambda _: Mock(describe=describe))
    client = Mock(topic=AsyncMock(return_value=Mock(partitions=[Mock(replica_nodes=[1, 2])])))
    with pytest.raises(RequestFailed, match=difference) if difference else nullcontext():
        await existing_topic.require_settings(client, "orders", partitions, replicas, configs)
    assert describe.called == bool(configs), "describing configs needs a permission of its own"
