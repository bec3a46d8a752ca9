"""Tests that a node process starts its node with the limits that fit into the available memory."""

from unittest.mock import Mock

import pytest

from blumfeld.config.kafka_config import Layer, load
from blumfeld.env.platform.memory import Room
from blumfeld.launch.node_process import main
from blumfeld.launch.services import Services


class NodeCreated(Exception):
    """Ends the startup before the node opens a file or a port."""


@pytest.mark.parametrize("keeps_data", [False, True])
async def test_every_node_fits_its_offset_map_and_an_in_memory_node_also_its_data(monkeypatch, tmp_path, keeps_data):
    create_node = Mock(side_effect=NodeCreated)
    monkeypatch.setattr("blumfeld.node.server.Node", create_node)
    monkeypatch.setattr(main, "install_shutdown_handlers", Mock())
    monkeypatch.setattr(main, "find_room", lambda nodes: Room(90 << 20, "cgroup limit"))
    given = load().with_layer(Layer("test", {"log.dirs": str(tmp_path)} if keeps_data else {}))

    with pytest.raises(NodeCreated):
        await main._serve(Mock(config=given, plan=Mock(nodes=[1])), Services(), None, stop_with_stdin=False, started=0)

    (_, _, config, _), options = create_node.call_args
    assert "cgroup limit" in config.origin("log.cleaner.dedupe.buffer.size")
    assert ("cgroup limit" in config.origin("blumfeld.memory.max.bytes")) == (not keeps_data)
    assert (options["room_bytes"] is None) == keeps_data
