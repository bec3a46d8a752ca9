"""Tests that the Avro example project, whose clients outlive its tests, passes however pytest runs it."""

import shutil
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
@pytest.mark.parametrize(("seed", "workers"), [(1, 0), pytest.param(2, 2, marks=pytest.mark.full)])
def test_the_example_passes_in_random_order(tmp_path, seed, workers):
    files = {path.stem: path.read_text() for path in PROJECT.glob("*.py")}
    options = ("-c", shutil.copy(PROJECT / "pytest.ini", tmp_path), "-n", str(workers))
    output = run(tmp_path, *options, conftest=SHUFFLE.format(seed=seed), **files)
    assert "4 passed" in output
    assert "Kafka notes" not in output
