"""Which addresses are probed before a quorum is rebuilt."""

import pytest

from blumfeld.cluster.raft.core.voters import Endpoint, ReplicaKey, Voter, VoterSet
from blumfeld.config.kafka_config import load
from blumfeld.env.environment import Env
from blumfeld.node.formatting import format_quorum, metadata_directory
from blumfeld.recovery import former_quorum
from blumfeld.recovery.nodes import StoppedNode

HOST = "127.0.0.1"


@pytest.mark.parametrize(("listener", "expected"), [("OLD", {3}), ("NEW", {3, 4}), ("OTHER", {3})])
async def test_a_voter_is_also_probed_on_the_listener_that_this_node_uses(monkeypatch, listener, expected):
    settings = [
        "node.id=1",
        "process.roles=broker,controller",
        f"listeners=PLAINTEXT://{HOST}:1,{listener}://{HOST}:2",
        f"controller.listener.names={listener}",
        "log.dirs=/a",
    ]
    env, config = Env.in_memory(), load(settings=settings)
    other = Voter(ReplicaKey(2, b"2" * 16), (Endpoint("OLD", HOST, 3), Endpoint("NEW", HOST, 4)))
    format_quorum(env, metadata_directory(config), VoterSet([other]))
    env.disk.write_file_atomically("/a/meta.properties", b"version=1\nnode.id=1\ncluster.id=shop\n")
    probed = set()

    async def refuse(_env, _host, port, **_):
        probed.add(port)
        return "connection refused"

    monkeypatch.setattr(former_quorum, "probe", refuse)
    await former_quorum.require_quorum_down([StoppedNode(env, 1, config)])
    assert probed == expected
