"""Tests that script `time.time` and count its calls. They run in their own process, where no other thread calls it."""

import os
import time
from unittest import mock

import pytest


def bake(kafka):
    started = time.time()
    kafka.produce("loaves", "rye")
    kafka.assert_produced("loaves", "rye", times=1)
    return time.time() - started


@pytest.mark.parametrize("minutes", [30, 45])
def test_the_baking_time_is_measured(kafka, minutes):
    with mock.patch("time.time", side_effect=[0, minutes * 60]):
        assert bake(kafka) == minutes * 60


def test_reading_records_is_no_call_of_the_mock(kafka):
    kafka.produce("loaves", "rye")
    with mock.patch("time.time", return_value=1_700_000_000) as clock:
        assert len(kafka.consume("loaves")) == 1
    clock.assert_not_called()


if __name__ == "__main__":
    os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"  # other plugins only cost time
    options = ["-p", "blumfeld.testing.plugin", "-c", os.devnull, "--rootdir=.", "--noconftest"]
    raise SystemExit(pytest.main([__file__, *options]))
