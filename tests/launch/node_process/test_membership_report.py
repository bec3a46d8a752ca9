"""Tests which nodes report their membership to a supervisor, with a fake in place of the node."""

import os
from unittest.mock import AsyncMock, Mock

import pytest

from blumfeld.launch.node_process import main
from blumfeld.launch.services import Services
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import resolve
from blumfeld.node.membership import SUFFIX, Membership
from blumfeld.node.ready_file import Ready

COPYING = Membership([1, 2], partitions_to_copy=3)


@pytest.fixture
def serve(tmp_path, monkeypatch):
    """Return a function that runs a node until it is ready, and returns its membership file of that moment."""
    node = Mock(node_id=1, start=AsyncMock(), stop=AsyncMock(), watch_membership=lambda report: report(COPYING))
    monkeypatch.setattr("blumfeld.node.server.Node", Mock(return_value=node))
    monkeypatch.setattr(main, "_describe", lambda _: Ready("id", ()))
    monkeypatch.setattr(main, "_notes", lambda *_: [])
    monkeypatch.setattr(main, "install_shutdown_handlers", lambda stopping, _: setattr(node, "stopping", stopping))
    for name in "_banner_head", "print_banner", "interpreter":
        monkeypatch.setattr(main, name, Mock())
    monkeypatch.chdir(tmp_path)

    async def run(*, brokers=2, data=None, has_owner=True):
        def write_ready_file(ready, path):
            found.append(Membership.read(path))
            node.stopping.set()

        found = []
        monkeypatch.setattr(Ready, "write", write_ready_file)
        resolved = resolve(StartOptions(brokers=brokers, data=data, port=7001), {})._replace(saved=None)
        assert await main._serve(resolved, Services(), "ready", has_owner, 0.0) == 0
        return found[0]

    return run


@pytest.mark.parametrize("other", [{}, {"brokers": 1}, {"data": "data"}, {"has_owner": False}])
async def test_only_an_in_memory_child_reports_and_does_so_before_it_is_ready(serve, other):
    assert await serve(**other) == (None if other else COPYING)


async def test_a_report_that_cannot_be_written_gives_a_warning_and_the_node_runs(serve, caplog):
    os.mkdir(f"ready{SUFFIX}")
    assert await serve() is None
    assert "Cannot report to the supervisor" in caplog.text
