"""Tests how the nodes report the brokers that they list, and how their parent waits for these reports."""

import asyncio
import os
from contextlib import closing
from functools import partial
from types import SimpleNamespace

import pytest

from blumfeld.launch.processes import broker
from blumfeld.launch.processes.broker import LISTING_TIMEOUT_S, wait_until_listed
from blumfeld.node.broker_server import BrokerServer
from blumfeld.node.listed_brokers import SUFFIX, list_each_other, write_listed_brokers
from blumfeld.testing.simulation.cluster import SimulatedCluster
from blumfeld.testing.simulation.universe import Universe

BOTH = {1: 10, 2: 20}


@pytest.fixture
def files(tmp_path):
    return {node_id: str(tmp_path / f"{node_id}.ready") for node_id in BOTH}


def report(ready_file, epochs, fenced=()):
    brokers = {n: SimpleNamespace(id=n, epoch=epoch, fenced=n in fenced) for n, epoch in epochs.items()}
    write_listed_brokers(ready_file, SimpleNamespace(brokers=brokers))


@pytest.mark.parametrize(
    ("epochs", "fenced", "is_complete"),
    [
        (BOTH, (), True),
        pytest.param({**BOTH, 3: 30}, (), True, id="a stopped broker too"),
        pytest.param({1: 10}, (), False, id="not registered"),
        pytest.param(BOTH, (2,), False, id="fenced"),
        pytest.param({1: 10, 2: 5}, (), False, id="an earlier process"),
    ],
)
def test_a_broker_must_be_listed_with_its_current_epoch(files, epochs, fenced, is_complete):
    report(files[1], epochs, fenced)
    report(files[2], BOTH)
    assert list_each_other(files) == is_complete


def test_a_broker_that_no_node_lists_is_missing(files):
    for file in files.values():
        report(file, BOTH, fenced=(2,))
    assert not list_each_other(files)


def test_a_node_that_cannot_update_its_report_is_not_awaited(files):
    report(files[1], {1: 10})
    report(files[2], BOTH)
    os.mkdir(f"{files[1]}{SUFFIX}.part")
    report(files[1], BOTH)
    assert list_each_other(files)


@pytest.mark.parametrize("event", ["listed", "exited", "cancelled", None])
def test_the_wait_ends_with_an_event_or_at_its_limit(files, monkeypatch, event):
    report(files[1], {1: 10})
    report(files[2], BOTH)
    processes = {node_id: SimpleNamespace(ready_file=file, is_running=True) for node_id, file in files.items()}
    now_s = 0

    def sleep(_):
        nonlocal now_s
        now_s += 1
        processes[2].is_running = event != "exited"
        if event == "listed":
            report(files[1], BOTH)

    monkeypatch.setattr(broker, "sleep", sleep)
    monkeypatch.setattr(broker, "real_time", SimpleNamespace(monotonic=lambda: now_s))
    wait_until_listed(processes, lambda: event == "cancelled" and now_s > 0)
    assert now_s == (1 if event else LISTING_TIMEOUT_S)


def test_a_follower_reports_another_broker_only_once_it_has_applied_the_metadata(files, monkeypatch):
    apply, held = BrokerServer.apply, []

    def hold_on_first(server, delta, image):
        if server.broker.node_id == 1 and 2 in image.cluster.brokers:
            held.append(partial(apply, server, delta, image))
        else:
            apply(server, delta, image)

    async def start_and_release():
        for node_id in 3, 1, 2:
            await cluster.nodes[node_id].start()
        for node_id, file in files.items():
            cluster.nodes[node_id].node.broker.watch_brokers(partial(write_listed_brokers, file))
        await asyncio.sleep(1)
        assert not list_each_other(files)
        for update in held:
            update()
        await asyncio.sleep(1)
        assert list_each_other(files)

    monkeypatch.setattr(BrokerServer, "apply", hold_on_first)
    with closing(Universe(0)) as universe:
        cluster = SimulatedCluster(universe, brokers=2, controllers=1)
        universe.run(start_and_release())
