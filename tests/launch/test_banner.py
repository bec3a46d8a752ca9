"""Tests which processes and notes the banner lists."""

import pytest

from blumfeld.launch.services import print_banner
from blumfeld.node.ready_file import Ready, ReadyBroker


@pytest.mark.parametrize(("pid", "suffix"), [(11, ""), (12, ""), (13, ", supervisor: 13")])
def test_the_started_process_is_a_supervisor_unless_it_is_a_node(capsys, pid, suffix):
    broker, controller = (ReadyBroker(node_id, 10 + node_id, "here", node_id) for node_id in (1, 2))
    print_banner([], Ready("id", (broker,), pid, controllers=(controller,)), None)
    assert f"  process IDs  node 1: 11, node 2: 12{suffix}" in capsys.readouterr().out.splitlines()


def test_the_notes_follow_the_processes_unless_they_are_empty(capsys):
    notes = ["text", "", lambda ready: f"stop {ready.pid}", lambda ready: ""]
    print_banner(["head"], Ready("id", (ReadyBroker(1, 11, "here", 1),), 11), None, notes)
    assert capsys.readouterr().out.splitlines() == ["head", "  process IDs  node 1: 11", "text", "stop 11"]
