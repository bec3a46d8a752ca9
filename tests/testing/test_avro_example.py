"""Tests that the Avro example project, whose clients outlive its tests, passes however pytest runs it."""

from pathlib import Path

import pytest

from tests.testing.pytest_runs import run

PROJECT = Path(__file__).parents[2] / "examples" / "avro_service"
SHUFFLE = """
    import random

    def pytest_collection_modifyitems(items):
        random.Random({seed}).shuffle(items)
"""


@pytest.mark.slow
@pytest.mark.parametrize("isolation", ["topics", "reset"])
@pytest.mark.parametrize(("seed", "workers"), [(1, 0), (2, 2)])
def test_the_example_passes_in_random_order(tmp_path, isolation, seed, workers):
    files = {path.stem: path.read_text() for path in PROJECT.glob("*.py")}
    options = ("-o", f"kafka_isolation={isolation}", "-n", str(workers))
    assert "4 passed" in run(tmp_path, *options, conftest=SHUFFLE.format(seed=seed), **files)
