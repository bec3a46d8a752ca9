"""Tests of the banner of `blumfeld up`."""

from types import SimpleNamespace

import pytest

from blumfeld.config.variables import MOUNTED_CONFIG
from blumfeld.launch.services import describe_bootstrap


@pytest.mark.parametrize(("mounted", "suffix"), [("", ""), ("/etc/kafka", " (inside the container)")])
def test_the_banner_says_if_its_address_is_that_of_a_container(monkeypatch, mounted, suffix):
    monkeypatch.setenv(MOUNTED_CONFIG, mounted)
    ready = SimpleNamespace(bootstrap_servers="127.0.0.1:9092,127.0.0.1:9093")
    assert describe_bootstrap(ready) == f"bootstrap  127.0.0.1:9092,127.0.0.1:9093{suffix}"
