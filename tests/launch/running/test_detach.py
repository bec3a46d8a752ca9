"""Tests the limits on the logs of detached clusters, and how such a cluster leaves its terminal."""

from __future__ import annotations

import errno
import os
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from blumfeld.launch.processes.broker import MAX_LOG_BYTES
from blumfeld.launch.running import cleanup, detach
from blumfeld.launch.running.recorder import Recorder
from blumfeld.launch.running.records import Process, Record, records_directory

pytestmark = pytest.mark.skipif(os.name != "posix", reason="Windows cannot detach")


def test_a_log_over_the_limit_keeps_its_newest_lines(tmp_path):
    log, line = tmp_path / "log", b"x" * 63 + b"\n"
    with log.open("a+b", buffering=0) as file:
        file.write(line * (MAX_LOG_BYTES // len(line)))
        detach.trim_log(file.fileno())
        assert log.stat().st_size == MAX_LOG_BYTES
        file.write(b"before\n")
        detach.trim_log(file.fileno())
        file.write(b"after\n")
    assert log.stat().st_size < MAX_LOG_BYTES * 0.6
    assert log.read_bytes().startswith(b"(older lines were removed)\n" + line)
    assert log.read_bytes().endswith(line + b"before\nafter\n")


def test_only_the_oldest_logs_of_exited_processes_are_removed(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    logs = [records_directory() / f"up-{age}.log" for age in range(detach.KEPT_LOGS + 2)]
    for modified_s, log in enumerate(logs):
        log.write_text("text")
        os.utime(log, (modified_s, modified_s))
    with Recorder(Record(Process.of(os.getpid()), "a", [], [], has_all_nodes=True, log=str(logs[0]))):
        detach._create_log()
    assert [log for log in logs if not log.exists()] == [logs[1]]


def test_a_log_that_cannot_be_created_beside_the_records_is_temporary(tmp_path, monkeypatch):
    monkeypatch.setattr(detach, "records_directory", lambda: tmp_path / "missing")
    monkeypatch.setattr(detach.tempfile, "tempdir", str(tmp_path))
    assert os.path.dirname(detach._create_log()) == str(tmp_path)


def test_a_full_state_directory_gets_neither_the_log_nor_temporary_files(tmp_path, monkeypatch):
    for module in detach, cleanup:
        monkeypatch.setattr(module, "check_room", Mock(side_effect=OSError(errno.ENOSPC, "full")))
    monkeypatch.setattr(detach.tempfile, "tempdir", str(tmp_path))
    assert {os.path.dirname(detach._create_log()), os.path.dirname(cleanup.recorded_temp_directory())} == {
        str(tmp_path)
    }


@pytest.mark.parametrize(("wait_s", "is_printed"), [(2, False), (detach.QUIET_START_S + 1, True)])
def test_only_a_long_wait_for_the_quorum_is_printed_however_late_it_begins(tmp_path, monkeypatch, wait_s, is_printed):
    log, warning = tmp_path / "log", "2026-01-31 18:00:00.000 WARNING Waiting for a leader of the metadata quorum"
    log.touch()
    events = [(60, warning), (60 + wait_s, warning), (99, "blumfeld  listening, but not ready")]
    clock = SimpleNamespace(now_s=0)

    def write_next_line(_):
        clock.now_s, line = events.pop(0)
        with log.open("a") as file:
            print(line, file=file)

    monkeypatch.delenv("BLUMFELD_LOG", raising=False)
    monkeypatch.setattr(detach, "time", SimpleNamespace(monotonic=lambda: clock.now_s, sleep=write_next_line))
    child, printed = SimpleNamespace(poll=lambda: None), []
    assert detach._relay_start(child, str(log), str(tmp_path / "ready"), lambda line, err: printed.append(line))
    assert printed[:-1] == [warning] * is_printed


def test_a_detached_process_keeps_neither_the_session_nor_a_file_of_its_caller(tmp_path, monkeypatch):
    def get_inheritable(descriptor):
        if descriptor == 9:  # that of the listing, which is closed by now
            raise OSError(errno.EBADF, "closed")
        return descriptor != 4

    def redirect(source, descriptor):
        streams[descriptor] = os.fstat(source).st_ino
        if descriptor:
            os.write(source, b"%d" % descriptor)

    (log := tmp_path / "log").write_text("earlier ")
    closed, streams, listing = [], {}, ["0", "1", "2", "3", "4", "9", "63"]
    calls = {"get_inheritable": get_inheritable, "close": closed.append, "dup2": redirect}
    monkeypatch.setattr(detach, "os", SimpleNamespace(listdir=lambda _: listing, devnull=os.devnull, **calls))
    monkeypatch.setattr(detach, "system", system := Mock())
    monkeypatch.setattr(detach, "threading", threading := Mock())
    detach.leave_terminal(str(log))
    assert (threading.Thread.call_args.kwargs["daemon"], threading.Thread.return_value.start.called) == (True, True)
    assert (system.start_session.call_count, closed, log.read_text()) == (1, [3, 63], "earlier 12")
    assert streams == {0: os.stat(os.devnull).st_ino, 1: log.stat().st_ino, 2: log.stat().st_ino}
