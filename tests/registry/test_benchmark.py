"""The registry's benchmark at its smallest size."""

from __future__ import annotations

import sys

import pytest

from bench import registry


@pytest.mark.full
@pytest.mark.skipif(sys.platform != "linux", reason="benchmarks read /proc")
def test_benchmark_evaluates_its_five_goals(capsys: pytest.CaptureFixture[str]) -> None:
    registry.main(["--schemas", "10", "--lookups", "10", "--starts", "1"])
    assert capsys.readouterr().out.count("must be ≤") == 5
