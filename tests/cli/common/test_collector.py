"""Tests when a command raises and restores the garbage collector's threshold, and that cycles are still freed."""

from __future__ import annotations

import gc
import subprocess
import sys
import weakref
from types import SimpleNamespace

import click
import pytest

from blumfeld.__main__ import main
from blumfeld.cli.common import collector
from blumfeld.cli.common.collector import GEN0_THRESHOLD, collecting_rarely
from blumfeld.cli.main import LazyGroup

USUAL = (1234, 5, 6)


@pytest.fixture(autouse=True)
def usual_collector():
    thresholds, was_enabled = gc.get_threshold(), gc.isenabled()
    gc.set_threshold(*USUAL)
    yield gc.get_threshold()  # some versions of Python ignore the third number
    gc.set_threshold(*thresholds)
    (gc.enable if was_enabled else gc.disable)()


@pytest.fixture
def run(monkeypatch):
    def run_instead(name, work):
        monkeypatch.setattr(LazyGroup, "get_command", lambda *_: click.Command(name, callback=work))
        monkeypatch.setattr("blumfeld.cli.main.escape_terminal_output", lambda: None)
        monkeypatch.setattr(sys, "argv", ["blumfeld", name])
        main()

    return run_instead


@pytest.mark.usefixtures("capsys")
@pytest.mark.parametrize(
    ("name", "threshold"),
    [
        *((name, GEN0_THRESHOLD) for name in ("produce", "consume", "topics")),
        *((name, USUAL[0]) for name in ("up", "run", "clone", "console", "registry", "crash-test")),
    ],
)
def test_only_a_command_without_a_server_runs_with_the_high_threshold(run, usual_collector, name, threshold):
    seen = []
    with pytest.raises(SystemExit):
        run(name, lambda: seen.append(gc.get_threshold()[0]))
    assert seen == [threshold]
    assert gc.get_threshold() == usual_collector


@pytest.mark.usefixtures("capsys")
def test_a_command_that_fails_restores_the_threshold(run, usual_collector):
    with pytest.raises(ZeroDivisionError):
        run("consume", lambda: 1 / 0)
    assert gc.get_threshold() == usual_collector


def test_a_command_that_runs_on_frees_its_reference_cycles():
    class Cycle:
        def __init__(self):
            self.itself = self

    gc.enable()
    with collecting_rarely():
        first = weakref.ref(Cycle())
        for _ in range(5 * GEN0_THRESHOLD):
            Cycle()
            if first() is None:
                break
        assert first() is None


@pytest.mark.slow
@pytest.mark.parametrize("alter_sys", [False, True])
def test_a_program_that_runs_a_command_still_flushes_its_open_files_at_exit(tmp_path, alter_sys):
    (tmp_path / "program.py").write_text(
        "import runpy\n"
        "report = open('report', 'w')\n"
        "report.write('started')\n"
        f"def run(): runpy.run_module('blumfeld', run_name='__main__', alter_sys={alter_sys})\n"
        "run()\n"
    )
    subprocess.run([sys.executable, "program.py", "--version"], cwd=tmp_path, check=True, capture_output=True)
    assert (tmp_path / "report").read_text() == "started"


@pytest.mark.parametrize(
    ("program", "is_frozen"),
    [
        ("bin/blumfeld", True),
        ("lib/blumfeld/__main__.py", True),
        ("blumfeld/deploy.py", False),
        ("app/__main__.py", False),
    ],
)
def test_only_the_process_of_the_command_skips_the_collection_at_exit(monkeypatch, program, is_frozen):
    calls = []
    monkeypatch.setattr(sys.modules["__main__"], "__file__", program, raising=False)
    monkeypatch.setattr(gc, "freeze", lambda: calls.append("freeze"))
    collector._freeze_own_process()
    assert bool(calls) == is_frozen


@pytest.mark.parametrize("commands", [1, 3])
def test_any_number_of_commands_leaves_one_exit_handler(monkeypatch, commands):
    handlers = []

    def unregister(handler):
        handlers[:] = [other for other in handlers if other != handler]

    monkeypatch.setattr(collector, "atexit", SimpleNamespace(register=handlers.append, unregister=unregister))
    for _ in range(commands):
        with collecting_rarely():
            pass
    assert handlers == [collector._freeze_own_process]
