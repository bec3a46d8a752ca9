"""Tests simulated hosts: time, connections, threads, kills and power loss."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from blumfeld.testing.simulation import ProcessEnded, Stuck, Universe

PORT = 7


@pytest.fixture
def universe() -> Iterator[Universe]:
    universe = Universe(1)
    yield universe
    universe.close()
    assert universe.failures == []


async def _echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(1 << 16):
        writer.write(data)
        await writer.drain()
    writer.close()


async def _serve() -> None:
    server = await asyncio.start_server(_echo, "server", PORT)
    await server.serve_forever()


@pytest.mark.slow
def test_time_jumps_to_the_next_event(universe: Universe) -> None:
    async def main() -> float:
        await asyncio.sleep(3600)
        return universe.elapsed_s

    assert 3600 < universe.run(main(), limit_s=4000) < 3600.1
    assert universe.events < 10


def test_deadlock_is_detected(universe: Universe) -> None:
    async def main() -> None:
        await asyncio.get_running_loop().create_future()

    with pytest.raises(Stuck):
        universe.run(main())


def test_written_bytes_arrive_in_order(universe: Universe) -> None:
    sent = bytes(range(256)) * 4096

    async def main() -> bytes:
        universe.host("server").run(_serve())
        await asyncio.sleep(1)
        reader, writer = await asyncio.open_connection("server", PORT)
        writer.write(sent)
        writer.write_eof()
        received = await reader.read()
        writer.close()
        return received

    assert universe.run(main()) == sent


@pytest.mark.slow
def test_slow_reader_applies_backpressure_to_the_writer(universe: Universe) -> None:
    async def deaf() -> None:
        async def listen(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await asyncio.sleep(100)
            while await reader.read(1 << 16):
                pass
            writer.close()

        await (await asyncio.start_server(listen, "server", PORT)).serve_forever()

    async def main() -> float:
        universe.host("server").run(deaf())
        await asyncio.sleep(1)
        _, writer = await asyncio.open_connection("server", PORT)
        writer.write(bytes(8 << 20))
        await writer.drain()
        writer.close()
        return universe.elapsed_s

    assert universe.run(main()) > 100


@pytest.mark.slow
def test_a_cut_link_delays_and_a_power_cut_is_silent(universe: Universe) -> None:
    async def main() -> None:
        server = universe.host("server")
        server.run(_serve())
        await asyncio.sleep(1)
        reader, writer = await asyncio.open_connection("server", PORT)
        universe.network.cut("server", "world", one_way=True)
        universe.after(5, universe.network.heal)
        began = universe.elapsed_s
        writer.write(b"hello")
        assert await reader.readexactly(5) == b"hello"
        assert 5 < universe.elapsed_s - began < 7
        server.cut_power()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(reader.read(1), 10)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(asyncio.open_connection("server", PORT), 10)
        server.run(asyncio.sleep(0))
        writer.write(b"anybody there?")  # the host is back but has lost the connection
        with pytest.raises(ConnectionResetError):
            await reader.read(1)

    universe.run(main())


@pytest.mark.slow
def test_killed_process_closes_and_refuses_connections(universe: Universe) -> None:
    async def main() -> None:
        server = universe.host("server")
        serving = server.run(_serve())
        await asyncio.sleep(1)
        reader, _ = await asyncio.open_connection("server", PORT)
        server.kill()
        assert await reader.read() == b""
        with pytest.raises(ProcessEnded):
            await serving
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection("server", PORT)
        with pytest.raises(OSError, match="does not resolve"):
            await asyncio.open_connection("nobody", PORT)

    universe.run(main())


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_large_write_to_a_killed_process_resets_the_connection(seed: int) -> None:
    universe = Universe(seed)

    class Sender(asyncio.Protocol):
        def __init__(self) -> None:
            self.lost: asyncio.Future[Exception | None] = asyncio.get_running_loop().create_future()

        def connection_lost(self, exc: Exception | None) -> None:
            self.lost.set_result(exc)

    async def main() -> None:
        server = universe.host("server")
        server.run(_serve())
        await asyncio.sleep(1)
        transport, sender = await asyncio.get_running_loop().create_connection(Sender, "server", PORT)
        server.kill()
        transport.write(bytes(4 << 20))  # more than the socket buffers hold
        assert isinstance(await asyncio.wait_for(sender.lost, 10), ConnectionResetError)

    try:
        universe.run(main())
    finally:
        universe.close()


@pytest.mark.slow
def test_paused_process_continues_after_resume(universe: Universe) -> None:
    async def main() -> float:
        server = universe.host("server")
        server.run(_serve())
        await asyncio.sleep(1)
        server.pause()
        reader, writer = await asyncio.open_connection("server", PORT)  # the kernel still accepts connections
        writer.write(b"hello")
        universe.after(30, server.resume)
        assert await reader.readexactly(5) == b"hello"
        writer.close()
        return universe.elapsed_s

    assert universe.run(main()) > 31


@pytest.mark.slow
def test_thread_pool_work_runs_as_simulated_events(universe: Universe) -> None:
    done: list[int] = []

    async def main() -> None:
        loop = asyncio.get_running_loop()
        with ThreadPoolExecutor(1) as one:
            await asyncio.gather(*(loop.run_in_executor(one, done.append, number) for number in range(9)))
        assert done == list(range(9))
        await asyncio.gather(*(asyncio.to_thread(done.append, number) for number in range(9)))
        with pytest.raises(ZeroDivisionError):
            await asyncio.to_thread(lambda: 1 // 0)
        pool = universe.host("world").env().threads.pool(2, "work")
        late = [pool.submit(done.append, number) for number in range(9)]
        pool.shutdown()
        assert all(work.done() for work in late)

    universe.run(main())
    assert done[9:18] != list(range(9))
    assert sorted(done) == sorted([*range(9)] * 3)


def test_power_cut_during_a_disk_call_stops_only_that_host(universe: Universe) -> None:
    server = universe.host("server")

    async def write() -> None:
        asyncio.get_running_loop().call_soon(server.disk.make_directories, "/data")
        await asyncio.sleep(10)

    async def main() -> None:
        server.disk.cut_power_after(0)
        with pytest.raises(ProcessEnded):
            await server.run(write())

    universe.run(main())


@pytest.mark.slow
async def test_a_simulation_runs_inside_a_task(universe: Universe) -> None:
    caller = asyncio.current_task()
    assert universe.run(asyncio.sleep(1, "done")) == "done"
    assert asyncio.current_task() is caller
    with pytest.raises(TimeoutError):
        universe.run(asyncio.sleep(10), limit_s=1)
    assert asyncio.current_task() is caller


@pytest.mark.parametrize("method", ["close_clients", "abort_clients"])
def test_a_server_disconnects_only_its_own_clients(universe: Universe, method: str) -> None:
    async def main() -> None:
        server = await asyncio.start_server(_echo, "world", PORT)
        reader, writer = await asyncio.open_connection("world", PORT)
        await asyncio.sleep(1)
        getattr(server, method)()
        assert await reader.read() == b""
        assert not writer.is_closing()
        writer.close()

    universe.run(main())
