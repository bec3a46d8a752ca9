"""Stopping a service behind a wrapper, and the limits of `--probe` and `--reset`."""

import os
import subprocess
import sys
from unittest.mock import patch

import pytest

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.processes import Instance, run_shell
from tests.helpers.waiting import wait_until

SERVICE = "trap 'echo flushed; exit' TERM; echo ready; while :; do sleep 0.05; done"


@pytest.mark.parametrize(("wrapper", "others_after_s"), [("", 60), ("trap : TERM;", 0)])
def test_sigterm_reaches_a_service_whose_wrapper_does_not_forward_it(wrapper, others_after_s):
    lines = []
    instance = Instance()
    instance.start(["sh", "-c", f'{wrapper} sh -c "$0"; true', SERVICE], os.environ, lines.append)
    try:
        wait_until(lambda: "ready" in lines)
        instance.terminate(others_after_s)
        wait_until(instance.has_stopped)
    finally:
        instance.kill()
    assert "flushed" in lines


@pytest.mark.parametrize(
    ("command", "timeout_s", "reason"),
    [("sleep 100", 0.05, "did not finish within 0.05 s"), ("yes", 60, "printed more than 16 MiB")],
)
def test_a_shell_command_is_bounded(command, timeout_s, reason):
    with pytest.raises(NotChecked, match=reason):
        run_shell("--probe", command, os.environ, timeout_s)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux finds processes by their environment")
def test_a_start_that_ctrl_c_interrupts_leaves_no_process():
    started, popen, instance = [], subprocess.Popen, Instance()

    def interrupted(*arguments, **options):
        started.append(popen(*arguments, **options))
        raise KeyboardInterrupt

    with patch("subprocess.Popen", interrupted), pytest.raises(KeyboardInterrupt):
        instance.start(["sh", "-c", "echo ready; exec sleep 100"], os.environ, print)
    with started[0] as process:
        process.stdout.readline()
        instance.kill()
    assert process.returncode == -9
