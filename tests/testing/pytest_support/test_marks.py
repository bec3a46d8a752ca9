"""Tests the checks of the `kafka` mark."""

import pytest

from tests.testing.pytest_runs import run

SUITE = """
    import pytest

    @pytest.mark.kafka(config={"auto.create.topic.enable": False, "num.partitions": 2})
    @pytest.mark.parametrize("attempt", [1, 2])
    def test_misspelled(kafka, attempt):
        pass

    @pytest.mark.kafka(config={"num.partitions": 2, "listener.name.plaintext.max.connections": 100})
    def test_correct(kafka):
        pass
"""


@pytest.mark.slow
@pytest.mark.parametrize(("action", "code", "result"), [("default", 0, "3 passed"), ("error", 1, "1 passed, 2 errors")])
def test_a_misspelled_broker_property_raises_a_warning(tmp_path, action, code, result):
    output = run(tmp_path, "-p", "no:asyncio", "-W", f"{action}::pytest.PytestWarning", code=code, test_suite=SUITE)
    assert result in output
    assert (
        "PytestWarning: auto.create.topic.enable (@pytest.mark.kafka) is not a known property and has no effect; "
        "did you mean auto.create.topics.enable?"
    ) in output
