"""Tests for the warnings about settings that have no effect."""

from __future__ import annotations

import pytest

from blumfeld.config.ineffective import ineffective_settings
from blumfeld.config.kafka_config import load
from blumfeld.config.options import BROKER_OPTIONS
from blumfeld.config.profiles import PROFILES
from blumfeld.config.values import Type, format_value

ONE_VALUE = "group.share.assignors"
"""An option whose only valid value is its default."""


def warnings(*settings: str) -> list[str]:
    return list(ineffective_settings(load(settings=settings)))


@pytest.mark.parametrize("profile", PROFILES)
def test_profile_and_planned_values_are_not_reported(profile: str) -> None:
    assert list(ineffective_settings(load(profile=profile, planned={"num.io.threads": "1"}))) == []


def test_each_feature_gets_a_warning_and_tuning_options_share_one() -> None:
    reporters, tiered, tuning = warnings(
        "metric.reporters=com.example.Reporter",
        "num.network.threads=3",
        "remote.log.storage.system.enable=true",
        "num.io.threads=16",
        "num.partitions=2",
    )
    assert reporters.startswith("metric.reporters (--set) has no effect")
    assert "tiered storage is not supported" in tiered
    assert tuning.endswith(": num.io.threads, num.network.threads")


def test_disabled_feature_is_not_reported() -> None:
    assert warnings("remote.log.storage.system.enable=false", "metric.reporters=", "ssl.client.auth=none") == []


@pytest.mark.parametrize(
    "name", [name for name, option in BROKER_OPTIONS.items() if not option.effect and name != ONE_VALUE]
)
def test_every_option_without_effect_is_reported(name: str) -> None:
    option = BROKER_OPTIONS[name]
    if option.type is Type.BOOLEAN:
        text = format_value(option, not option.default)
    elif option.type is Type.DOUBLE:
        text = str(float(str(option.default)) * 0.9)
    elif option.type in (Type.INT, Type.LONG, Type.SHORT):
        text = str(int(str(option.default or 0)) + 1)
    else:
        text = "ES256" if name.endswith("assertion.algorithm") else "other"
    (warning,) = warnings(f"{name}={text}")
    assert name in warning


@pytest.mark.parametrize(
    ("setting", "reason"),
    [
        ("sasl.enabled.mechanisms=PLAIN", "no listener of this node uses SASL"),
        ("ssl.client.auth=required", "no listener of this node uses TLS"),
        ("listener.name.clinet.plain.sasl.jaas.config=x", "no listener whose lower-case name is clinet"),
        ("principal.builder.class=com.example.Builder", "Java classes"),
        ("security.providers=com.example.Provider", "Java classes"),
    ],
)
def test_security_settings_that_no_listener_uses_are_reported(setting: str, reason: str) -> None:
    (warning,) = warnings(setting)
    assert reason in warning
