"""Tests of how reports name a client's library and settings. `tests/interop/test_advice.py` applies the settings."""

import re
from typing import get_args

import pytest

from blumfeld.checks.events import SettingName, in_order, library, setting
from blumfeld.control.evidence.events import Closed, to_json


def event(client_id="shop", software=""):
    return Closed(connection="1", client_id=client_id, software=software, version="", own=False, at_ms=0, sequence=0)


@pytest.mark.parametrize("name", get_args(SettingName))
def test_an_unknown_library_gets_words_instead_of_a_spelling(name):
    assert re.fullmatch(r"[a-z][a-z2', -]+ [a-z2-]+", setting(event(), name))
    for software in ("apache-kafka-java", "confluent-kafka-python"):
        assert setting(event(software=software), name) != setting(event(), name)


@pytest.mark.parametrize(
    ("client_id", "expected"), [("kgo", "franz-go"), ("kgoods", ""), ("aiokafka-producer-1", "aiokafka"), ("", "")]
)
def test_a_default_client_id_names_the_library(client_id, expected):
    assert library(event(client_id)) == expected


def test_api_versions_name_the_library_behind_a_custom_client_id():
    versions = [("shop", "API_VERSIONS", 2), ("shop", "METADATA", 6), ("shop", "PRODUCE", 7)]
    [merged] = in_order([{"log": "1", "cluster_id": "c", "events": [to_json(event())], "api_versions": versions}])
    assert setting(merged, "acks") == "acks: -1 in send()"
