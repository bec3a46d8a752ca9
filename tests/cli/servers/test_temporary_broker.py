"""The `blumfeld up` child of `run` and `crash-test`, with a fake process."""

from __future__ import annotations

from contextlib import contextmanager
from unittest.mock import Mock

import pytest

from blumfeld.cli.servers.temporary_broker import UpProcess, show_variable_warnings
from blumfeld.node.ready_file import PROGRESS_MARKER, Ready, ReadyBroker


@pytest.fixture
def create(monkeypatch):
    """The fake of `BrokerProcess`. The progress that a wait would report is in its attribute `progress`."""

    @contextmanager
    def report_progress(describe, started):
        create.progress = describe()
        yield

    create = Mock()
    create.return_value.tail.return_value = ""
    create.return_value.wait_ready.return_value = Ready("id", (ReadyBroker(3, 100, "127.0.0.1", 7001),))
    monkeypatch.setattr("blumfeld.launch.processes.broker.BrokerProcess", create)
    monkeypatch.setattr("blumfeld.launch.slow_start.report_progress", report_progress)
    return create


@pytest.mark.parametrize(
    ("line", "progress"),
    [
        (f"{PROGRESS_MARKER}4 s: loading the seed: 5 of 9 records", "loading the seed: 5 of 9 records"),
        (f"{PROGRESS_MARKER}4 s: checking the metadata log", None),
        ("Warning: the seed has no topics", None),
        ("", None),
    ],
)
def test_only_progress_with_the_seed_is_passed_on(create, line, progress):
    create.return_value.tail.side_effect = lambda count: "\n".join(["earlier", line][-count:])
    UpProcess([], "temp", has_free_port=False, needs_control_port=False).wait_ready()
    assert create.progress == progress


@pytest.mark.parametrize("has_free_port", [False, True])
@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_restarted_broker_keeps_its_port(create, has_free_port, end):
    broker = UpProcess(["--tls"], "temp", has_free_port=has_free_port, needs_control_port=False)
    for _ in range(3):
        broker.start()
        broker.wait_ready()
        assert (broker.id, broker.is_stopped_on_request) == (3, False)
        getattr(broker, end)()
        assert broker.is_stopped_on_request
    assert create.call_args.args == (["up", "--shared-variables", "--tls", *["--port", "7001"] * has_free_port],)
    assert (create.return_value.start.call_count, getattr(create.return_value, end).call_count) == (3, 3)


def test_each_warning_about_variables_is_shown_once_for_all_starts(tmp_path, capsys):
    log, shown = tmp_path / "log", set()
    warnings = "Warning: The test brokers apply A\nWarning: The test brokers ignore B\n"
    log.write_text(f"Starting\n{warnings}Warning: something else\n")
    for expected in warnings, "":
        show_variable_warnings(str(log), shown)
        assert capsys.readouterr().err == expected
