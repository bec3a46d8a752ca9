"""Tests the notes that name every affected test."""

from collections import Counter

import pytest

from blumfeld.testing.pytest_support.summary import MAX_LINES_PER_TEST
from tests.testing.pytest_runs import run

pytestmark = pytest.mark.slow

SUITE = """
    import enum
    from datetime import timedelta
    import pytest
    from blumfeld.testing.simulation import simulated

    mark = pytest.mark.kafka
    KEEP = mark(keep_data=True)
    ROUNDED = {"log.retention.hours": timedelta(minutes=90)}
    twice = pytest.mark.parametrize("attempt", [1, 2])

    @twice
    def test_condition(kafka, attempt, recwarn):
        for _ in range(2):
            kafka.wait_until(lambda: iter(()))
        assert not recwarn

    def test_loop(kafka):
        for seconds in range(100):
            kafka.wait_until(lambda: True, seconds)

    @mark(user="alice:hunter2")
    class TestOuter:
        @KEEP
        def test_replaced(self, kafka): pass

    @mark(keep_data=False, brokers=1, isolation="reset")
    class TestOverridden:
        @KEEP
        @mark(isolation=enum.Enum("Mode", {"A": "topics"}).A)
        def test_on_purpose(self, kafka): pass

    @KEEP
    @pytest.mark.parametrize("variant", [pytest.param(1, marks=mark(keep_data=False))])
    def test_parameter(kafka, variant): pass

    @mark(quiet=1)
    @mark(quiet=0)
    def test_setting(kafka): pass

    @twice
    @mark(config={"num.partitions": 2})
    @mark(config=ROUNDED)
    def test_config(kafka, attempt): pass

    @simulated(brokers=1, config=ROUNDED)
    async def test_simulated(world): pass

    def test_property(kafka_cluster):
        kafka_cluster(config={"num.partition": 3})
"""


@pytest.mark.parametrize("workers", ["0", "2"])
def test_each_affected_test_is_named_and_passes_although_warnings_are_errors(tmp_path, workers):
    output = run(tmp_path, "-q", "-p", "no:asyncio", "-W", "error", "-n", workers, test_suite=SUITE)
    lines = output.partition("Kafka notes")[2].splitlines()
    named = Counter(line.partition(": ")[0].rpartition("::")[2] for line in lines if "::" in line)
    assert named == {
        "test_condition[1]": 1,
        "test_condition[2]": 1,
        "test_loop": MAX_LINES_PER_TEST,
        "test_replaced": 1,
        "test_parameter[1]": 1,
        "test_setting": 1,
        "test_config[1]": 2,
        "test_config[2]": 2,
        "test_simulated[0]": 1,
        "test_property": 1,
    }
    assert "the one that sets num.partitions" in output
    assert "hunter2" not in output
