"""Tests the syntax of the ini options `blumfeld_env` and `blumfeld_broker`."""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.config.options import BROKER_OPTIONS
from blumfeld.testing.pytest_support.broker_options import fill, parse_cluster_arguments, parse_variables

VALUES = {"bootstrap_servers": "a:1,b:2", "host": "a", "port": "1", "registry": "http://r"}


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        ("SERVERS", {"SERVERS": "a:1,b:2"}),
        ("ONE, TWO THREE", dict.fromkeys(("ONE", "TWO", "THREE"), "a:1,b:2")),
        ("CELERY = kafka://{host}:{port}/?x=1", {"CELERY": "kafka://a:1/?x=1"}),
        ("app.registry={registry}", {"app.registry": "http://r"}),
        ('LIST=["{host}:{port}"]', {"LIST": '["a:1"]'}),
        ('CONF={"servers": "{bootstrap_servers}", "port": {port}}', {"CONF": '{"servers": "a:1,b:2", "port": 1}'}),
        ("OPTS=-Dhost={host} -Dport={port}", {"OPTS": "-Dhost=a -Dport=1"}),
    ],
)
def test_variables(entry, expected):
    assert {name: fill(template, VALUES) for name, template in parse_variables([entry]).items()} == expected


@pytest.mark.parametrize(
    ("entries", "message"),
    [
        (["A={hots}:{port}"], "unknown placeholder"),
        (["A={}"], "unknown placeholder"),
        (["A={port:>5}"], "unknown placeholder"),
        (["A=localhost:9092"], "no placeholder"),
        (["A="], "no placeholder"),
        (["={host}"], "one NAME or NAME=VALUE"),
        (['["A"]'], "one NAME or NAME=VALUE"),
        (["A B={host}"], "one NAME or NAME=VALUE"),
        (["A={host} B={port}"], "one NAME or NAME=VALUE"),
        (["A={host} B"], "one NAME or NAME=VALUE"),
        (["A", "A={host}"], "two different values"),
    ],
)
def test_invalid_variables(entries, message):
    with pytest.raises(ValueError, match=message):
        parse_variables(entries)


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        ("keep_data=true", {"keep_data": True}),
        ("keep_data = False", {"keep_data": False}),
        ("brokers=3", {"brokers": 3}),
        ("profile=none", {"profile": "none"}),
        ("profile='none'", {"profile": "none"}),
        ("as_version=3.10", {"as_version": "3.10"}),
        ("user=alice:a=b", {"user": "alice:a=b"}),
        ("user=['a:1', 'b:2']", {"user": ["a:1", "b:2"]}),
        ("tls=wrong host", {"tls": "wrong host"}),
        ("node_ids=0,1,2", {"node_ids": (0, 1, 2)}),
        ("seed=tests/seed.yml", {"seed": Path("project/tests/seed.yml")}),
        ("auto.create.topics.enable=false", {"config": {"auto.create.topics.enable": "false"}}),
        ("config={'num.partitions': 3}", {"config": {"num.partitions": 3}}),
    ],
)
def test_cluster_arguments(entry, expected):
    assert parse_cluster_arguments([entry], Path("project")) == expected


@pytest.mark.parametrize(
    ("entries", "message"),
    [
        (["keep_data"], "expected NAME=VALUE"),
        (["brokers=1", "brokers=3"], "given twice"),
        (["config={}", "num.partitions=3"], "beside config"),
    ],
)
def test_invalid_cluster_arguments(entries, message):
    with pytest.raises(ValueError, match=message):
        parse_cluster_arguments(entries, Path())


def test_every_broker_property_can_be_set():
    arguments = parse_cluster_arguments([f"{name}=1" for name in BROKER_OPTIONS], Path())
    assert arguments == {"config": dict.fromkeys(BROKER_OPTIONS, "1")}
