"""Stopping a service behind a wrapper, and the limits of `--probe` and `--reset`."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from unittest.mock import Mock, patch

import psutil
import pytest

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.processes import Instance, run_shell
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.slow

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


@pytest.mark.skipif(sys.platform != "linux", reason="other systems may hide the environment of sh")
def test_a_start_that_ctrl_c_interrupts_leaves_no_process():
    started, popen, instance = [], subprocess.Popen, Instance()

    def interrupted(*arguments, **options):
        if "env" not in options:  # the guard
            return popen(*arguments, **options)
        started.append(popen(*arguments, **options))
        raise KeyboardInterrupt

    with patch("subprocess.Popen", interrupted), pytest.raises(KeyboardInterrupt):
        instance.start(["sh", "-c", "echo ready; exec sleep 100"], os.environ, print)
    with started[0] as process:
        process.stdout.readline()
        instance.kill()
    assert process.returncode == -9


KILLED_DURING_A_START = """
import os, subprocess
from blumfeld.checks.crash.processes import Instance
def popen(*arguments, real=subprocess.Popen, **options):
    process = real(*arguments, **options)
    if "env" in options:
        print(process.pid, flush=True)
        os.kill(os.getpid(), 9)
    return process
subprocess.Popen = popen
Instance().start(["sleep", "100"], os.environ, print)
"""


def test_a_start_that_sigkill_interrupts_leaves_no_process():
    pid = int(subprocess.run([sys.executable, "-c", KILLED_DURING_A_START], stdout=subprocess.PIPE).stdout)
    with suppress(psutil.NoSuchProcess):
        wait_until(lambda: psutil.Process(pid).status() == psutil.STATUS_ZOMBIE)


SIGNALLED_DURING_THE_FORK = """
import os, signal, sys
from blumfeld.checks.crash.processes import Instance
signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
os.register_at_fork(after_in_parent=lambda: signal.raise_signal(signal.SIGTERM))
Instance().start(["true"], os.environ, print)
"""


def test_a_signal_during_the_fork_is_not_lost():
    assert subprocess.run([sys.executable, "-c", SIGNALLED_DURING_THE_FORK]).returncode == 7


@pytest.fixture
def instance():
    created = Instance()
    yield created
    created.kill()


def start_python(instance, code):
    """Start a script that prints a process ID, and return that process."""
    lines = []
    instance.start([sys.executable, "-uSc", f"import os, signal, subprocess, sys\n{code}"], os.environ, lines.append)
    wait_until(lambda: lines)
    return psutil.Process(int(lines[0]))


def has_exited(process):
    try:
        return process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


@pytest.mark.parametrize("stop", ["kill", "terminate"])
@pytest.mark.parametrize(
    ("option", "is_orphan", "hides_environments"),
    [
        pytest.param("process_group=0", True, True, id="found by session"),
        pytest.param("start_new_session=True", True, False, id="found by marker"),
        pytest.param("start_new_session=True", False, True, id="found by parent"),
    ],
)
def test_a_child_in_another_process_group_is_stopped(
    instance, monkeypatch, stop, option, is_orphan, hides_environments
):
    if hides_environments:
        monkeypatch.setattr(psutil.Process, "environ", Mock(side_effect=psutil.AccessDenied))
    sleeper = "import os, time; print(os.getpid()); time.sleep(100)"
    spawn = f"subprocess.Popen([sys.executable, '-uSc', {sleeper!r}], {option})"
    child = start_python(instance, spawn if is_orphan else f"{spawn}.wait()")
    if is_orphan:
        wait_until(lambda: instance.exit_code == 0)
    if stop == "kill":
        instance.kill()
    else:
        instance.terminate(others_after_s=60)
        wait_until(instance.has_stopped)
    assert has_exited(child)


def test_a_slow_service_gets_one_sigterm(instance):
    service = start_python(
        instance, "signal.signal(signal.SIGTERM, signal.SIG_IGN); print(os.getpid()); signal.pause()"
    )
    with patch("os.kill", wraps=os.kill) as kill:
        instance.terminate(others_after_s=-1)
        assert not instance.has_stopped()
    assert [call.args for call in kill.call_args_list if call.args[1]] == [(service.pid, signal.SIGTERM)]


def test_waiting_for_a_known_process_scans_no_others(instance):
    start_python(instance, "if os.fork() == 0: print(os.getpid()); signal.pause()")
    wait_until(lambda: instance.exit_code == 0)
    with patch("psutil.pids", wraps=psutil.pids) as pids:
        assert not instance.has_stopped()
        pids.reset_mock()
        assert not instance.has_stopped()
    pids.assert_not_called()


def test_a_kill_spares_another_instance(instance):
    spared = start_python(instance, "print(os.getpid()); signal.pause()")
    other = Instance()
    other.start(["sleep", "100"], os.environ, print)
    other.kill()
    assert other.exit_code == -signal.SIGKILL
    assert not has_exited(spared)


@pytest.mark.slow
def test_a_process_whose_environment_cannot_be_read_is_skipped(instance):
    instance.start(["sleep", "60"], os.environ, print)
    with patch.object(psutil.Process, "environ", side_effect=SystemError):  # as on macOS
        instance.kill()
    assert instance.exit_code == -signal.SIGKILL
