"""Tests that the fields of `LogConfig` match the option tables."""

from __future__ import annotations

from dataclasses import replace

import pytest

from blumfeld.config.kafka_config import Config
from blumfeld.config.topics import topic_config
from blumfeld.storage.log.log_config import LogConfig
from blumfeld.storage.log_config_cache import LogConfigCache


def test_every_field_has_a_property_with_the_same_default() -> None:
    # A log that is opened without a broker does not verify transactions.
    assert LogConfigCache(Config()).default == replace(LogConfig(), verify_transactions=True)


def test_a_field_without_a_property_is_an_error() -> None:
    values = {**Config(), **topic_config(Config())}
    del values["segment.ms"]
    with pytest.raises(KeyError, match=r"segment\.ms"):
        LogConfig.from_topic(values)
