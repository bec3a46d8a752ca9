"""Tests that standard library time and randomness are simulated, but only in the simulation's thread."""

from __future__ import annotations

import asyncio
import os
import pickle
import random
import secrets
import threading
import time
import uuid
from datetime import UTC, date, datetime
from time import monotonic

import pytest

from blumfeld.testing.simulation import Universe

YEAR = 2023
"""The year in which every simulation starts."""


def _found(seed: int) -> list[object]:
    universe = Universe(seed)

    async def main() -> list[object]:
        began = monotonic()
        time.sleep(5)
        await asyncio.sleep(3600)
        assert 3605 <= monotonic() - began < 3606
        return [
            time.time(),
            time.perf_counter_ns(),
            datetime.now(),  # noqa: DTZ005
            datetime.now(UTC),
            date.today(),  # noqa: DTZ011
            random.random(),
            uuid.uuid4(),
            secrets.token_hex(),
            os.urandom(4),
        ]

    found = universe.run(main(), limit_s=4000)
    universe.close()
    return found


@pytest.mark.slow
def test_time_and_randomness_follow_the_seed_and_are_restored_afterwards() -> None:
    real = [time.time, monotonic, os.urandom, random.getstate()]
    first = _found(1)
    assert first == _found(1)
    assert not set(first) & set(_found(2)[5:])
    assert [time.time, monotonic, os.urandom, random.getstate()] == real
    assert datetime.now(UTC).year > YEAR


@pytest.mark.slow
def test_simulated_now_is_an_ordinary_datetime() -> None:
    universe = Universe(1)

    async def main() -> None:
        now = datetime.now(UTC)
        assert now.year == YEAR
        assert type(now) is datetime
        assert pickle.loads(pickle.dumps(now)) == now

    universe.run(main())
    universe.close()


def test_each_host_has_its_own_clock() -> None:
    universe = Universe(1)
    universe.host("late").clock.jump(-3600)

    async def now() -> float:
        return time.time()

    async def main() -> float:
        return await now() - await universe.host("late").run(now())

    assert 3599 < universe.run(main()) <= 3600
    universe.close()


def test_other_threads_use_the_real_clock() -> None:
    universe = Universe(1)
    found: list[int] = []

    async def main() -> None:
        thread = threading.Thread(target=lambda: found.append(datetime.now(UTC).year))
        thread.start()
        thread.join()

    universe.run(main())
    universe.close()
    assert found[0] > YEAR


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted({"uuid1", "uuid4", "uuid6", "uuid7", "uuid8"} & vars(uuid).keys()))
def test_uuids_do_not_depend_on_earlier_calls(name: str) -> None:
    generate = getattr(uuid, name)

    async def main() -> list[uuid.UUID]:
        return [generate(), generate()]

    first = Universe(1).run(main())
    generate()  # with the real time
    assert Universe(1).run(main()) == first
    assert first[0] != first[1]
