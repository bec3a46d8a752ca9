"""A project's own options, marks and fixtures win over the plugin's short names."""

from __future__ import annotations

from pathlib import Path
from textwrap import dedent

import pytest

from tests.testing.pytest_runs import run

pytestmark = pytest.mark.slow

OPTIONS = """
    def pytest_addoption(parser):
        parser.addoption("--kafka", default="3")
        parser.addoption("--seeds", default="many")
        parser.addoption("--kafka-chaos", action="store_true")
"""


def test_a_project_keeps_its_own_names(tmp_path: Path) -> None:
    conftest = f"""{OPTIONS}
        parser.addini("kafka_isolation", "Ours", default="read_committed")

    import pytest

    def pytest_configure(config):
        config.addinivalue_line("markers", "kafka(topic): ours")
        config.addinivalue_line("markers", "kafka_chaos(level): ours")

    @pytest.fixture
    def kafka():
        return "ours"

    @pytest.fixture
    def kafka_broker():
        return "ours"
    """
    text = """
        import pytest

        @pytest.mark.kafka_chaos(3)
        @pytest.mark.kafka("orders", isolation="read_committed")
        def test_ours(kafka, blumfeld, blumfeld_topic, pytestconfig):
            assert (kafka, blumfeld.topics()) == ("ours", [blumfeld_topic])
            assert list(map(pytestconfig.getoption, ["kafka", "--seeds", "kafka_chaos"])) == ["2.8", "a,b", True]
            assert pytestconfig.getini("kafka_isolation") == "read_committed"

        @pytest.mark.kafka(config={"num.partitions": 3})
        def test_fails(blumfeld):
            blumfeld.produce("orders", "tea")
            assert len(blumfeld.leaders("orders")) == 0
    """
    arguments = ["--kafka", "2.8", "--seeds", "a,b", "--blumfeld-chaos=1", "--kafka-chaos", "test_a.py"]
    output = run(tmp_path, *arguments, conftest=conftest, test_a=text, code=1)
    assert "1 failed, 1 passed" in output
    assert "assert 3 == 0" in output
    assert "To repeat: pytest --blumfeld-chaos=1 test_a.py::test_fails" in output


@pytest.mark.parametrize("arguments", [(), ("--kafka-chaos", "deep/er")], ids=["collected", "initial"])
def test_a_conftest_in_a_subdirectory_keeps_its_options(arguments: tuple[str, ...], tmp_path: Path) -> None:
    directory = tmp_path / "deep" / "er"
    directory.mkdir(parents=True)
    (directory / "conftest.py").write_text(dedent(OPTIONS))
    check = "assert list(map(pytestconfig.getoption, ['--kafka', 'seeds'])) == ['3', 'many']"
    (directory / "test_a.py").write_text(f"def test_defaults(pytestconfig):\n    {check}\n")
    assert "1 passed" in run(tmp_path, *arguments)


def test_the_value_of_a_short_option_does_not_hide_the_conftests_of_testpaths(tmp_path: Path) -> None:
    (tmp_path / "suite").mkdir()
    (tmp_path / "suite" / "conftest.py").write_text("def pytest_addoption(parser):\n    parser.addoption('--own')\n")
    (tmp_path / "suite" / "test_a.py").write_text("def test_a(pytestconfig):\n    assert pytestconfig.option.kafka\n")
    assert "1 passed" in run(tmp_path, "-o", "testpaths=suite", "--kafka", "builtin", "--own=1")


def test_another_plugin_keeps_its_options_and_their_values(tmp_path: Path) -> None:
    text = "def test_a(pytestconfig):\n    assert pytestconfig.option.kafka + pytestconfig.option.seeds == '25'\n"
    assert "1 passed" in run(tmp_path, "-p", "other", "--kafka", "2", "--seeds", "5", other=OPTIONS, test_a=text)


def test_an_override_can_be_a_wrapper(tmp_path: Path) -> None:
    text = """
        from types import SimpleNamespace
        import pytest

        @pytest.fixture(scope="session")
        def kafka_broker():
            return SimpleNamespace(bootstrap_servers="127.0.0.1:1")

        @pytest.fixture
        def kafka():
            return SimpleNamespace(topic=lambda: "ours")

        def test_a(kafka_bootstrap_servers, kafka_topic):
            assert (kafka_bootstrap_servers, kafka_topic) == ("127.0.0.1:1", "ours")
    """
    assert "1 passed" in run(tmp_path, test_a=text)
