"""The variables of a program, and the brokers that can be observed."""

import os
import sys
import sysconfig
from dataclasses import replace
from itertools import product
from types import SimpleNamespace

import pytest

from blumfeld.node.ready_file import Ready, ReadyBroker
from blumfeld.testing.helpers.owners import Kind, Owner, Settings, owners
from blumfeld.testing.services.command import Command
from blumfeld.testing.services.target import Target

TARGET = Target("broker:9092", lambda: None, lambda: None)


def variables_of(target, directory, inherited, env=()):
    settings = Settings(lambda servers, registry: {"BROKERS": servers, "BOTH": "option"})
    with owners.running(Owner(Kind.RUN, settings)):
        return target.variables(Command("", [], [], ".", inherited, dict(env), None), str(directory))


def test_env_overrides_the_option_which_overrides_the_inherited_variables(tmp_path):
    inherited = dict.fromkeys(["KAFKA_BOOTSTRAP_SERVERS", "BROKERS", "KEPT", "REMOVED"], "old")
    found = variables_of(TARGET, tmp_path, inherited, {"BOTH": "", "REMOVED": None, "PATH": None})
    servers = dict.fromkeys(["KAFKA_BOOTSTRAP_SERVERS", "BROKERS"], "broker:9092")
    assert found == {**servers, "KEPT": "old", "BOTH": "", "PYTHONUNBUFFERED": "1"}


@pytest.mark.parametrize("value", ["given", None])
def test_a_program_gets_the_ready_file_the_control_port_and_the_registry(tmp_path, value):
    ready = Ready("id", (ReadyBroker(1, 1, "broker", 9092),), cluster_control=value or "")
    registry = SimpleNamespace(url="http://registry", user_info=value)
    found = variables_of(replace(TARGET, describe=lambda: ready, get_registry=lambda: registry), tmp_path, {})
    assert "broker:9092" in (tmp_path / "ready.json").read_text()
    assert {str(tmp_path / "ready.json"), registry.url} <= set(found.values())
    assert found.get("BLUMFELD_CLUSTER_CONTROL") == found.get("SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO") == value


@pytest.mark.parametrize(("is_virtual", "is_listed"), list(product([False, True], repeat=2)))
def test_the_scripts_come_first_unless_they_are_a_system_directory(tmp_path, monkeypatch, is_virtual, is_listed):
    fake = SimpleNamespace(prefix=sys.prefix, base_prefix="base" if is_virtual else sys.prefix)
    monkeypatch.setattr("blumfeld.testing.services.target.sys", fake)
    scripts = [sysconfig.get_path("scripts")]
    path = ["tools", *scripts * is_listed]
    found = variables_of(TARGET, tmp_path, {"PATH": os.pathsep.join(path)})["PATH"]
    assert found.split(os.pathsep) == [*scripts * (is_virtual or not is_listed), *path, str(tmp_path / "bin")]


def test_only_running_brokers_are_observed():
    states = product([False, True], repeat=2)
    brokers = {each: SimpleNamespace(is_running=each[0], is_paused=each[1], control=each) for each in states}
    assert replace(TARGET, cluster=SimpleNamespace(brokers=brokers)).get_controls() == [(True, False)]
    assert TARGET.get_controls() == []


@pytest.mark.parametrize("cause", [None, "outage", "faults", "cluster-faults", "chaos"])
def test_each_kind_of_fault_counts(cause):
    cluster = SimpleNamespace(is_serving=cause != "outage", call_brokers=lambda name: [[], [name] * (name == cause)])
    assert replace(TARGET, cluster=cluster).has_faults() == bool(cause)
