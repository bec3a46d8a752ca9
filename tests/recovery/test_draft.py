"""The broker's default retention and cleanup policy do not delete the records that `blumfeld recover` restores."""

from __future__ import annotations

import pytest

from blumfeld.cluster.metadata.configs import ConfigResource
from blumfeld.cluster.metadata.image import EMPTY_IMAGE
from blumfeld.recovery.draft import Draft

UNLIMITED = {"retention.ms": "-1", "retention.bytes": "-1"}


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("orders", UNLIMITED | {"cleanup.policy": "delete"}),
        ("__share_group_state", UNLIMITED | {"cleanup.policy": "delete"}),
        ("__consumer_offsets", {"cleanup.policy": "compact"}),
        ("__transaction_state", {"cleanup.policy": "compact"}),
    ],
)
def test_a_recreated_topic_overrides_the_broker_defaults(name: str, expected: dict[str, str]) -> None:
    draft = Draft(EMPTY_IMAGE)
    draft.create_topic(name, b"a" * 16)
    assert draft.image().configs.of_topic(name) == expected


@pytest.mark.parametrize("own", [{}, {"retention.ms": "5"}, {"retention.bytes": "5"}, {"cleanup.policy": "compact"}])
def test_an_existing_topic_keeps_its_own_configs(own: dict[str, str]) -> None:
    draft = Draft(EMPTY_IMAGE)
    draft.configs[ConfigResource.topic("orders")] = dict(own)
    draft.keep_records("orders")
    assert draft.image().configs.of_topic("orders") == UNLIMITED | own
