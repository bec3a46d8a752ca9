"""Runs seeds of the full-cluster simulation in worker processes, with or without a planted bug."""

from __future__ import annotations

import gc
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from functools import partial
from multiprocessing import get_context
from typing import NamedTuple

import pytest

from tests.sim.universe.plants import Patcher
from tests.sim.universe.world import World
from tests.sim.workers import workers


class Life(NamedTuple):
    """The result of one seed."""

    seed: int
    failure: str
    story: str
    counts: Counter[str]
    nodes: int
    clients: int
    events: int
    """The number of simulated events, a measure of cost that is independent of machine load."""
    simulated_s: float
    cpu_s: float
    """The CPU time of the run, including the final garbage collection."""
    fingerprint: str


def live(seed: int, lines: int = 80) -> Life:
    """Run one seed, and keep the last `lines` lines of its trace."""
    began = time.process_time()
    life = _live(World(seed), lines)
    gc.collect()
    return life._replace(cpu_s=time.process_time() - began)


def _live(world: World, lines: int) -> Life:
    failure = ""
    try:
        world.run()
    except Exception as error:
        failure = f"{type(error).__name__}: {error}\n{traceback.format_exc(limit=-4)}"
    universe = world.universe
    return Life(
        seed=world.seed,
        failure=failure,
        story=universe.story(lines),
        counts=world.counts,
        nodes=len(world.cluster.nodes),
        clients=len(world.clients),
        events=universe.events,
        simulated_s=universe.elapsed_s,
        cpu_s=0.0,
        fingerprint=universe.fingerprint,
    )


@contextmanager
def _processes(count: int) -> Iterator[ProcessPoolExecutor]:
    """Provide worker processes with a fixed hash seed, so that a simulation seed behaves the same in each.

    They are forked from a server that has already imported and compiled everything during short warm-up runs.
    """
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("PYTHONHASHSEED", "0")
        context = get_context("forkserver")
        context.set_forkserver_preload(["tests.sim.universe.warm"])
        with workers(count, context) as pool:
            yield pool


def lives(first: int, count: int, processes: int = 1, lines: int = 80) -> Iterator[Life]:
    """Run consecutive seeds in worker processes and yield their results."""
    with _processes(processes) as pool:
        yield from pool.map(partial(live, lines=lines), range(first, first + count))


def find(plant: Callable[[Patcher], None], seeds: Iterable[int] = range(100)) -> Life | None:
    """Return the result of the first seed that detects a planted bug, or None."""
    with _processes(1) as pool:
        found = (pool.submit(_live_with, plant, seed).result() for seed in seeds)
        return next((life for life in found if life.failure), None)


def _live_with(plant: Callable[[Patcher], None], seed: int) -> Life:
    with pytest.MonkeyPatch.context() as planted:
        plant(planted)
        return live(seed)
