"""Tests that a broker process distinguishes a requested kill from any other exit."""

import subprocess

import pytest

from blumfeld.launch.processes.broker import BrokerProcess

KILLED = -9


class Child:
    """A process that runs until it is killed."""

    stdin = returncode = None

    def poll(self):
        return self.returncode

    def kill(self):
        self.returncode = KILLED

    def wait(self, timeout_s):
        if self.returncode is None:
            raise subprocess.TimeoutExpired("blumfeld", timeout_s)
        return self.returncode


@pytest.mark.parametrize("is_already_dead", [False, True])
@pytest.mark.parametrize("end", [BrokerProcess.kill, lambda process: process.wait(0)], ids=["kill", "timeout"])
def test_a_kill_counts_as_requested_if_it_ended_the_latest_child(tmp_path, monkeypatch, end, is_already_dead):
    monkeypatch.setattr(BrokerProcess, "_forked", lambda *_: Child())
    process = BrokerProcess([], ready_file=str(tmp_path / "ready"), log_file=str(tmp_path / "log"))
    assert not process.is_killed_on_request
    process.start()
    if is_already_dead:
        process._child.kill()
    end(process)
    assert process.exit_code == KILLED
    assert process.is_killed_on_request == (not is_already_dead)
    process.start()
    assert not process.is_killed_on_request
