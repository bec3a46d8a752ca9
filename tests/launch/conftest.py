"""Fixtures for container images, Compose services and measurements of event loop blocking."""

from __future__ import annotations

import asyncio
import gc
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from blumfeld.config.kafka_config import load
from blumfeld.launch.container import mounted, mounted_keys
from blumfeld.launch.node_process import interpreter
from blumfeld.launch.settings import inputs
from blumfeld.node.plan import Plan
from blumfeld.node.server import Node
from tests.launch.container.compose import Services
from tests.launch.node_process.loop_blocking import CallbackMonitor


@pytest.fixture
def watch(monkeypatch: pytest.MonkeyPatch) -> Iterator[CallbackMonitor]:
    """A callback monitor, with the broker's GC settings because a full collection of test objects is slow."""
    watch, thresholds = CallbackMonitor(), gc.get_threshold()
    monkeypatch.setattr(asyncio.Handle, "_run", watch.timed(asyncio.Handle._run))
    interpreter.resume()
    yield watch
    gc.set_threshold(*thresholds)


@pytest.fixture
async def node() -> AsyncIterator[Node]:
    """An in-memory node, because closing thousands of logs can take minutes on a busy disk."""
    plan = Plan.create(brokers=1, profile="test")
    config = load(profile="test", planned=plan.properties(1), settings=["blumfeld.metrics.port=0"])
    node = Node(plan, 1, config, lambda what: None)
    await node.start()
    yield node
    await node.stop()


@pytest.fixture
def image(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """The image's variables, with its directories moved to `mount`, `config` and `apache` below `tmp_path`."""
    monkeypatch.setattr(mounted, "BITNAMI_MOUNT", str(tmp_path / "mount"))
    for module in (mounted, inputs):
        monkeypatch.setattr(module, "BITNAMI_CONFIG", str(tmp_path / "config"))
    monkeypatch.setattr(mounted_keys, "CERTIFICATES", ())
    return {"BLUMFELD_MOUNTED_CONFIG": str(tmp_path / "apache" / "server.properties")}


@pytest.fixture
def services(tmp_path: Path) -> Iterator[Services]:
    services = Services(tmp_path)
    yield services
    for child in services.children.values():
        child.kill()
        child.wait()
