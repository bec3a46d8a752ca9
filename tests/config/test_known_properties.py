"""Tests that no message calls a property unknown that the broker applies."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from blumfeld.cli.admin.config_changes import warn_of_unknown_names
from blumfeld.cli.commands.config import command as config_command
from blumfeld.client.admin.configs import ConfigResourceType
from blumfeld.config.describe import describe_broker, describe_topic
from blumfeld.config.kafka_config import Config, load
from blumfeld.config.options import BROKER_OPTIONS, TOPIC_OPTIONS
from blumfeld.config.values import HIDDEN
from blumfeld.launch.settings.saved_settings import Settings

SHOWN = {
    "super.users": "User:ada",
    "allow.everyone.if.no.acl.found": "true",
    "listener.name.plaintext.max.connections": "7",
}
SECRET = {
    "config.providers.env.class": "org.apache.kafka.common.config.provider.EnvVarConfigProvider",
    "config.providers.env.param.allowlist.pattern": "hush",
    "listener.name.plaintext.plain.sasl.jaas.config": "hush",
}
OUTSIDE_THE_TABLE = SHOWN | SECRET


def test_the_banner_calls_only_a_misspelled_property_unknown():
    given = dict.fromkeys(BROKER_OPTIONS, "1") | OUTSIDE_THE_TABLE | {"super.user": "hush"}
    (line,) = Settings(values=tuple(f"{name}={value}" for name, value in given.items())).describe()
    entries = line.split("  ")
    assert [entry for entry in entries if "unknown" in entry] == ["super.user (unknown property)"]
    assert {f"{name}={value}" for name, value in (SHOWN | dict.fromkeys(SECRET, HIDDEN)).items()} <= set(entries)


def test_the_start_does_not_warn_of_them():
    assert not load(settings=[f"{name}={value}" for name, value in OUTSIDE_THE_TABLE.items()]).warnings


@pytest.mark.parametrize("name", OUTSIDE_THE_TABLE)
def test_the_config_command_refuses_them_without_calling_them_unknown(name):
    result = CliRunner().invoke(config_command, [name], catch_exceptions=False)
    assert result.exit_code == 1
    assert f"{name} can be set, but" in result.output


@pytest.mark.parametrize(("name", "hint"), [("num.partition", "did you mean num.partitions?"), ("zzz", "--list")])
def test_the_config_command_calls_any_other_name_unknown(name, hint):
    result = CliRunner().invoke(config_command, [name], catch_exceptions=False)
    assert (result.exit_code, f"Unknown property {name}" in result.output, hint in result.output) == (1, True, True)


@pytest.mark.parametrize(
    ("owner", "names", "listed"),
    [
        (ConfigResourceType.BROKER, [*BROKER_OPTIONS, *OUTSIDE_THE_TABLE], describe_broker),
        (ConfigResourceType.TOPIC, list(TOPIC_OPTIONS), lambda config: describe_topic(config, {})),
    ],
    ids=["broker", "topic"],
)
def test_alter_warns_only_of_a_misspelled_config(capsys, owner, names, listed):
    warn_of_unknown_names([*names, "internal.typo"], [entry.name for entry in listed(Config())], owner)
    assert [line.split()[1] for line in capsys.readouterr().err.splitlines()] == ["internal.typo"]
