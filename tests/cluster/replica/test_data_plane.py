"""The periodic ISR shrink check of a broker's data plane."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Any, cast
from unittest.mock import Mock

import pytest

from blumfeld.cluster.replica.data_plane import DataPlane
from blumfeld.cluster.replica.purgatory import Purgatory
from blumfeld.config.kafka_config import Config, Layer
from blumfeld.env.environment import Env
from blumfeld.protocol.messages.metadata_log import ConfigRecord
from tests.cluster.fake_cluster import FakeCluster
from tests.helpers.waiting import until


async def test_isr_check_runs_again_after_a_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    iterations = 0

    def fail() -> Iterator[None]:
        nonlocal iterations
        iterations += 1
        yield
        raise LookupError("unheard of")

    failures: list[Any] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, failure: failures.append(failure["exception"]))
    env = Env.in_memory()
    config = Config([Layer("test", {"replica.lag.time.max.ms": "10"})])
    unused = cast(Any, None)
    plane = DataPlane(env, config, 1, Mock(), Purgatory(env.clock), unused, "PLAINTEXT")
    monkeypatch.setattr(plane.replicas, "shrink_isrs_steps", fail)
    list(plane.start_steps())
    await until(lambda: iterations >= 2)
    await plane.stop()
    assert all(isinstance(failure, LookupError) for failure in failures)


def test_throttle_applies_beside_other_dynamic_configs() -> None:
    world, env, config = FakeCluster(0), Env.in_memory(), Config([])
    plane = DataPlane(env, config, 1, Mock(), Purgatory(env.clock), Mock(), "PLAINTEXT")
    world.commit(ConfigRecord(resource_type=4, resource_name="", name="min.insync.replicas", value="2"))
    for name, is_throttled in (("background.threads", False), ("leader.replication.throttled.rate", True)):
        world.commit(ConfigRecord(resource_type=4, resource_name="1", name=name, value="10"))
        plane.reconfigure(config, world.image)
        assert (plane.replicas.throttle is not None) is is_throttled
