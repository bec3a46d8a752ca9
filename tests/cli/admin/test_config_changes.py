"""The warnings of `brokers alter` and `topics alter` for a change that the cluster accepts, but that does nothing."""

from __future__ import annotations

import pytest

from tests.cli.simulated_records import simulated_commands

PHRASES = {"unknown": "is not a known", "suggestion": "Did you mean", "static": "has no effect as a dynamic config"}


@pytest.fixture(scope="module")
def cli():
    with simulated_commands() as commands:
        yield commands


def warnings_of(result):
    assert result.code == 0, result
    return {name for name, phrase in PHRASES.items() if phrase in result.err}


@pytest.mark.quick_sample(one_in=8)
@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("--config log.retention.ms=1000000", set()),
        ("--config log.retension.ms=1000000", {"unknown", "suggestion"}),
        ("--delete-config log.retension.bytes", {"unknown", "suggestion"}),
        ("--config zzz=1", {"unknown"}),
        ("--delete-config internal.segment.bytes", {"unknown", "suggestion"}),
        ("--delete-config leader.replication.throttled.rate", set()),
        ("--delete-config listener.name.plaintext.max.connections", set()),
        ("--delete-config group.streams.num.warmup.replicas", set()),
        ("--config super.users=User:admin", {"static"}),
        ("--config config.providers.file.param.allowed.paths=/secrets", {"static"}),
        ("--delete-config super.users", set()),
    ],
)
def test_only_an_unknown_or_static_broker_config_gets_a_warning(cli, change, expected):
    assert warnings_of(cli.run("brokers", "alter", "1", *change.split())) == expected


@pytest.mark.quick_sample(one_in=6)
@pytest.mark.parametrize(
    ("name", "is_unknown"),
    [
        ("retention.ms", False),
        ("leader.replication.throttled.replicas", False),
        ("internal.segment.bytes", False),
        ("internal.segment.byte", True),
        ("super.users", True),
        ("group.streams.num.warmup.replicas", True),
    ],
)
def test_only_the_deletion_of_an_unknown_topic_config_gets_a_warning(cli, name, is_unknown):
    assert ("unknown" in warnings_of(cli.run("topics", "alter", cli.topic(), "--delete-config", name))) == is_unknown
