"""Tests the `simulated` decorator: seeds, service lifecycle, faults and failure reports."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from blumfeld.testing.helpers import notices
from blumfeld.testing.simulation import World, simulated


@pytest.mark.slow
def test_each_seed_is_run_and_the_last_result_returned() -> None:
    seeds: list[int] = []

    @simulated(seeds=[3, 5], brokers=1)
    async def test(world: World) -> int:
        seeds.append(world.universe.seed)
        topic = await world.topic("orders", partitions=2, config={"retention.ms": 5})
        placed = await world.produce(topic, "one", "two", key="same")
        assert [record.value for record in await world.consume(topic)] == [b"one", b"two"]
        return placed[1][1]

    assert test() == 1
    assert test(seed=8) == 1
    assert seeds == [3, 5, 8]


@pytest.mark.slow
def test_failure_shows_the_event_log_and_the_replay_command() -> None:
    @simulated(brokers=1)
    async def test(world: World) -> None:
        world.tell("the last thing")
        raise AssertionError("wrong")

    with pytest.raises(AssertionError) as failure:
        test(seed=7)
    (note,) = failure.value.__notes__
    assert "kafka-1    is ready" in note
    assert "world      the last thing" in note
    assert f"pytest --blumfeld-seeds 7 '{Path(__file__).relative_to(Path.cwd())}::{_this_test()}'" in note


def _this_test() -> str:
    return test_failure_shows_the_event_log_and_the_replay_command.__name__


def test_services_can_be_stopped_killed_and_restarted() -> None:
    happened: list[str] = []

    async def clean() -> None:
        stopping = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
        await stopping.wait()
        happened.append("signalled")

    async def plain() -> None:
        try:
            await asyncio.sleep(1e6)
        finally:
            happened.append("cancelled")

    async def weak() -> None:
        happened.append("weak begins")
        await asyncio.sleep(1)
        raise OSError("weak")

    @simulated(brokers=1)
    async def test(world: World) -> None:
        services = [world.start("clean", clean), world.start("plain", plain)]
        await asyncio.sleep(1)
        for service in services:
            await service.stop()
            assert not service.is_up
        assert happened == ["signalled", "cancelled"]
        services[1].start()
        await asyncio.sleep(1)
        services[1].kill()
        assert not services[1].is_up
        with pytest.raises(ValueError, match="a host named clean already exists"):
            world.start("clean", clean)
        weak_one = world.start("restarted", weak, restart_after_s=10)
        await asyncio.sleep(30)
        assert weak_one.starts == 3
        world.start("weak", weak)
        await asyncio.sleep(30)

    with pytest.raises(OSError, match="weak"):
        test()


@pytest.mark.slow
@pytest.mark.parametrize("is_restarted", [False, True])
def test_pytest_timeout_ends_the_simulation(is_restarted: bool) -> None:
    """The pytest-timeout plugin raises its exception in whichever task or callback is running."""

    async def busy() -> None:
        await asyncio.sleep(1)
        pytest.fail("time is up")

    @simulated(brokers=1)
    async def test(world: World) -> None:
        if is_restarted:
            world.start("busy", busy, restart_after_s=1)
        else:
            asyncio.get_running_loop().call_later(1, pytest.fail, "time is up")
        await asyncio.sleep(1000)

    with pytest.raises(pytest.fail.Exception, match="time is up"):
        test()


@pytest.mark.slow
def test_cluster_recovers_after_faults_stop() -> None:
    @simulated()
    async def test(world: World) -> None:
        await world.topic("orders")
        world.trouble(every_s=10, for_s=9)
        for number in range(60):
            await world.produce("orders", str(number))
            await asyncio.sleep(1)
        world.calm()
        await asyncio.sleep(10)
        assert all(broker.is_up for broker in world.brokers.values())
        assert [record.value for record in await world.consume("orders")] == [b"%d" % n for n in range(60)]
        assert sum(how in world.universe.story(400) for how in ("is killed", "loses power", "pauses")) >= 2
        with pytest.raises(ValueError, match="for_s"):
            world.trouble(every_s=10)
        with pytest.raises(ValueError, match="got burn"):
            world.trouble(how=["burn"])

    test()


@pytest.mark.slow
def test_unsupported_operations_raise_a_clear_error() -> None:
    @simulated(brokers=1)
    async def test(world: World) -> None:
        for attempt in (
            lambda: asyncio.create_subprocess_exec("true"),
            lambda: asyncio.open_unix_connection("/nowhere"),
            lambda: asyncio.get_running_loop().create_datagram_endpoint(asyncio.DatagramProtocol),
            lambda: asyncio.open_connection("kafka-1", 9092, ssl=True),
        ):
            with pytest.raises(NotImplementedError, match="simulated"):
                await attempt()

    test()


def test_decorator_requires_a_coroutine_with_a_world_parameter() -> None:
    with pytest.raises(TypeError, match="`world` parameter"):
        simulated()(lambda world: None)  # type: ignore[arg-type, return-value]


_SEEDED = """
from blumfeld.testing.simulation import simulated

@simulated(seeds=2, brokers=1)
async def test_it(world, tmp_path):
    print("found", world.universe.seed, world.universe.fingerprint, list({"a", "b", "c", "d", "e"}), tmp_path.is_dir())
"""


@pytest.mark.slow
def test_seeds_option_overrides_the_default_seeds(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(_SEEDED)

    def found(*arguments: str) -> list[str]:
        command = [sys.executable, "-m", "pytest", "-s", "-W", "ignore", *arguments]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=200)
        assert done.returncode == 0, done.stdout + done.stderr
        return [line[line.index("found") :] for line in done.stdout.splitlines() if "found" in line]

    assert [line.split()[1] for line in found()] == ["0", "1"]
    chosen = found("--seeds", "3,7-8")
    assert [line.split()[1] for line in chosen] == ["3", "7", "8"]
    assert found("--blumfeld-seeds", "7") == chosen[1:2]


@pytest.mark.slow
@pytest.mark.parametrize("fate", ["dropped", "kept", "killed", "retrieved", "cancelled"])
def test_a_dead_task_of_a_service_is_noted(monkeypatch: pytest.MonkeyPatch, fate: str) -> None:
    notes: list[str] = []
    monkeypatch.setattr(notices, "test_note_takers", [notes.append])

    async def handle() -> None:
        raise KeyError("price")

    async def kitchen() -> None:
        task = asyncio.create_task(handle())
        if fate == "dropped":
            del task
        elif fate == "retrieved":
            await asyncio.gather(task, return_exceptions=True)
        elif fate == "cancelled":
            task.cancel()
        await asyncio.sleep(100)

    @simulated(brokers=1)
    async def test(world: World) -> None:
        service = world.start("kitchen", kitchen)
        await asyncio.sleep(1)
        if fate == "killed":
            service.kill()

    test()
    assert len(notes) == (0 if fate in ("retrieved", "cancelled") else 1)
    assert all("kitchen" in note and "handle() raised KeyError('price')" in note for note in notes)


@pytest.mark.slow
def test_an_unprintable_exception_of_a_dead_task_fails_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    notes: list[str] = []
    monkeypatch.setattr(notices, "test_note_takers", [notes.append])

    class DetachedRow:
        def __repr__(self) -> str:
            raise RuntimeError("the session is closed")

    async def handle() -> None:
        raise KeyError(DetachedRow())

    async def kitchen() -> None:
        task = asyncio.create_task(handle())
        await asyncio.sleep(100)
        await task

    @simulated(brokers=1)
    async def test(world: World) -> None:
        world.start("kitchen", kitchen)
        await asyncio.sleep(1)

    test()
    assert "handle() raised KeyError" in notes[0]


@pytest.mark.slow
@pytest.mark.skipif(sys.version_info < (3, 14), reason="Earlier versions evaluate annotations in the definition")
def test_annotations_are_not_evaluated() -> None:
    source = "async def test(world: Unknown) -> unknown.Result: return 'ran'"
    names = {}
    exec(compile(source, "test", "exec", dont_inherit=True), names)
    assert simulated(brokers=1)(names["test"])() == "ran"
