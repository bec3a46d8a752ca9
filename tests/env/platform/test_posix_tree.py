"""Tests that a process tree ends where processes cannot be listed."""

import os
import signal
import sys
from unittest.mock import Mock

import pytest

from blumfeld.testing.helpers.polling import poll

if sys.platform == "win32":
    pytest.skip("needs POSIX", allow_module_level=True)

from blumfeld.env.platform.posix_tree import ProcessTree, own_ports

pytestmark = pytest.mark.slow

CHILD = "trap 'echo child; exit' TERM; echo ready; while :; do sleep 0.02; done 2>/dev/null"


@pytest.fixture(params=[("psutil.pids", PermissionError), ("psutil.Process", FileNotFoundError)], ids=["macOS", "proc"])
def launch(request, monkeypatch):
    target, error = request.param
    monkeypatch.setattr(target, Mock(side_effect=error))
    monkeypatch.setattr("blumfeld.env.platform.posix_tree.KILL_TIMEOUT_S", 0.2)  # init may never reap an orphan
    tree, lines = ProcessTree(), []

    def read(output):
        with output:
            lines.extend(line.decode().strip() for line in output)
        lines.append("closed")

    def start(on_sigterm):
        tree.launch(
            ["sh", "-c", f"trap '{on_sigterm}' TERM; sh -c \"$0\" & until wait; do :; done", CHILD], os.environ, read
        )
        assert poll(lambda: lines, 10)
        return tree, lines

    yield start
    tree.kill()


def test_the_first_process_gets_sigterm_before_its_group(launch):
    tree, lines = launch("sleep 0.1; echo first; exit 3")
    assert tree.local_ports() & own_ports() == set()
    tree.terminate(others_after_s=60)
    assert poll(lambda: tree.has_stopped() or "closed" in lines, 10)
    tree.kill()
    assert (tree.exit_code, lines) == (3, ["ready", "first", "child", "closed"])


def test_the_group_gets_sigterm_if_a_wrapper_does_not_forward_it(launch, monkeypatch):
    tree, lines = launch(":")
    tree.terminate(others_after_s=0)
    assert poll(lambda: tree.has_stopped() and "child" in lines, 10)
    monkeypatch.setattr(os, "killpg", Mock(side_effect=AssertionError("another process may have the ID now")))
    tree.kill()


def test_kill_ends_the_group(launch):
    tree, lines = launch(":")
    tree.kill()
    assert (tree.exit_code, lines) == (-signal.SIGKILL, ["ready", "closed"])
