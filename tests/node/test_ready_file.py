"""Tests when the ready file is written and removed."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from blumfeld.node.ready_file import PROGRESS_MARKER
from tests.helpers.waiting import wait_until
from tests.launch.brokers import failed_start_output, running

pytestmark = pytest.mark.slow


CLEAN_SHUTDOWN = ".kafka_cleanshutdown"


def test_failed_start_removes_a_stale_ready_file(tmp_path: Path) -> None:
    ready = tmp_path / "ready.json"
    for brokers in "1", "2":
        ready.write_text("{}")
        with socket.create_server(("127.0.0.1", 0)) as taken:
            port = str(taken.getsockname()[1])
            output = failed_start_output("--port", port, "--ready-file", str(ready), "--brokers", brokers)
        assert f"Port {port} on 127.0.0.1 is in use" in output
        assert not ready.exists()


@pytest.mark.parametrize("brokers", ["1", "2"])
def test_ready_file_is_removed_on_shutdown(tmp_path: Path, brokers: str) -> None:
    with running(tmp_path, "--brokers", brokers) as broker:
        assert (tmp_path / "ready").exists()
        assert broker.process.stop() == 0
        assert not (tmp_path / "ready").exists()


def test_unwritable_ready_file_stops_the_node_cleanly(tmp_path: Path) -> None:
    output = failed_start_output(
        "--data", str(tmp_path / "data"), "--ready-file", str(tmp_path / "missing" / "ready.json")
    )
    assert f"{tmp_path}/missing/ready.json" in output
    assert (tmp_path / "data" / "1" / CLEAN_SHUTDOWN).exists()


@pytest.mark.parametrize("stdout", ["broken pipe", "closed"])
def test_broker_runs_and_stops_cleanly_with_broken_stdout(tmp_path: Path, stdout: str) -> None:
    ready, data = tmp_path / "ready.json", tmp_path / "data"
    reader, writer = os.pipe()
    os.close(reader)
    command = [sys.executable, "-m", "blumfeld", "up", "--port", "0", "--data", str(data), "--ready-file", str(ready)]
    closing = ["sh", "-c", 'exec "$@" >&-', "sh"] if stdout == "closed" else []
    with subprocess.Popen([*closing, *command], stdout=writer, stderr=subprocess.PIPE, text=True) as broker:
        os.close(writer)
        wait_until(ready.exists, "the broker is ready", processes=[broker])
        broker.terminate()
        assert broker.stderr is not None
        assert [line for line in broker.stderr if not line.startswith(PROGRESS_MARKER)] == []
    assert broker.returncode == 0
    assert (data / "1" / CLEAN_SHUTDOWN).exists()
