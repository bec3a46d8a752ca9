"""The length of the wait for a first fetch, and its note, by the place where the group's consumer runs."""

import asyncio
import os
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from blumfeld.control import client_activity, first_fetch
from blumfeld.control.client import ControlError
from blumfeld.control.first_fetch import FIRST_FETCH_S
from blumfeld.testing import consumer_reads
from blumfeld.testing.consumer_reads import FIRST_FETCH_ON_LOOP_S
from blumfeld.testing.helpers import notices

OWN_PORT = 5001
CLIENT = {"port": OWN_PORT, "open": True, "groups": ["shop"]}


@pytest.fixture
def wait(monkeypatch):
    """A function that returns the length of the wait, and whether it has added a note."""

    def wait(clients=(), *, has_fetched=False, limit_s=5):
        notes, broker = [], Mock(**{"control.call.side_effect": [clients]})
        connection = Mock(**{"cluster.brokers": {1: broker}, "poll.return_value": has_fetched})
        monkeypatch.setattr(notices, "note_takers", [lambda text, key: notes.append(text)])
        consumer_reads.wait_for_first_fetch(connection, "shop", limit_s)
        return connection.poll.call_args.args[1], bool(notes)

    monkeypatch.setattr(client_activity, "connected_members", lambda _: {"shop": ["client"]})
    monkeypatch.setattr(first_fetch, "expected_fetchers", Mock())
    return wait


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(
    ("module", "group", "is_blocked"),
    [("aiokafka.consumer", "shop", True), ("aiokafka.consumer", "other", False), ("shop.service", "shop", False)],
)
async def test_only_an_aiokafka_task_of_the_group_shortens_the_wait(wait, module, group, is_blocked):
    async def heartbeat(self):
        await self.stopped.wait()

    method = type(heartbeat)(heartbeat.__code__, {"__name__": module})
    consumer = SimpleNamespace(group_id=group, stopped=asyncio.Event())
    task = asyncio.create_task(method(consumer))
    wait_s = FIRST_FETCH_ON_LOOP_S if is_blocked else FIRST_FETCH_S
    assert wait(has_fetched=True) == (wait_s, False)
    assert wait(has_fetched=True, limit_s=0.1) == (0.1, False)
    assert wait() == (wait_s, is_blocked or os.name != "posix")
    consumer.stopped.set()
    await task


@pytest.mark.skipif(os.name != "posix", reason="Windows does not show the holder of a socket")
@pytest.mark.parametrize(
    ("platform", "is_on_loop", "clients", "has_note"),
    [
        ("linux", True, [CLIENT], True),
        ("linux", False, [CLIENT], False),
        ("linux", True, [CLIENT | {"port": OWN_PORT + 1}], False),
        ("linux", True, [CLIENT | {"open": False}], False),
        ("linux", True, [CLIENT | {"groups": ["other"]}], False),
        ("linux", True, ControlError("no response"), False),
        ("win32", True, [], True),
        ("win32", False, [], False),
    ],
)
def test_an_expired_wait_blames_the_loop_only_if_this_process_can_have_the_consumer(
    wait, monkeypatch, platform, is_on_loop, clients, has_note
):
    monkeypatch.setattr(consumer_reads, "sys", SimpleNamespace(platform=platform))
    monkeypatch.setattr(consumer_reads, "blocked_loop_hint", lambda: "blocked" if is_on_loop else "")
    monkeypatch.setattr("blumfeld.env.platform.posix_tree.own_ports", lambda: {OWN_PORT})
    assert wait(clients) == (FIRST_FETCH_S, has_note)
