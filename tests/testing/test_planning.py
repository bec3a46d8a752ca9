"""Tests which control port the brokers of a `Cluster` get."""

import os

import pytest

from blumfeld.config.profiles import PROFILES, profile_properties
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import resolve_planned
from blumfeld.launch.settings.saved_settings import CONTROL_PORT
from blumfeld.testing.planning import plan_for_tests


def control_port(**options):
    plan = plan_for_tests(StartOptions(1, default_profile="test", **options))
    return resolve_planned(plan, 1, StartOptions(), os.environ).config.int(CONTROL_PORT)


@pytest.mark.quick_sample(one_in=5)
@pytest.mark.parametrize("profile", [None, *PROFILES])
def test_every_given_or_saved_profile_gets_a_control_port(profile, tmp_path):
    assert control_port(profile=profile) == 0
    plan_for_tests(StartOptions(1, data=str(tmp_path), profile=profile)).save_in(str(tmp_path))
    assert control_port(data=str(tmp_path)) == 0


def test_outside_the_test_kit_only_the_test_profile_opens_a_control_port():
    assert [profile for profile in PROFILES if CONTROL_PORT in profile_properties(profile, 1)] == ["test"]


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize("port", [-1, 19_099])
@pytest.mark.parametrize("profile", ["test", "none"])
def test_a_setting_a_file_or_a_variable_wins(profile, port, tmp_path, monkeypatch):
    assert control_port(profile=profile, settings=(f"{CONTROL_PORT}={port}",)) == port
    file = tmp_path / "server.properties"
    for line, expected in ("num.partitions=2", 0), (f"{CONTROL_PORT}={port}", port):
        file.write_text(line)
        assert control_port(profile=profile, config_file=str(file)) == expected
    monkeypatch.setenv("KAFKA_BLUMFELD_CONTROL_PORT", str(port))
    assert control_port(profile=profile) == port
