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

from tests.sim.universe.planted_bugs import Patcher
from tests.sim.universe.world import SECONDS, World
from tests.sim.workers import workers


class SeedResult(NamedTuple):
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


def run_seed(seed: int, lines: int = 80, seconds: float = SECONDS) -> SeedResult:
    """Run one seed with faults for `seconds`, and keep the last `lines` lines of its trace."""
    began = time.process_time()
    result = _run_world(World(seed, seconds), lines)
    gc.collect()
    return result._replace(cpu_s=time.process_time() - began)


def _run_world(world: World, lines: int) -> SeedResult:
    failure = ""
    try:
        world.run()
    except Exception as error:
        failure = f"{type(error).__name__}: {error}\n{traceback.format_exc(limit=-4)}"
    universe = world.universe
    return SeedResult(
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


def run_seeds(first: int, count: int, processes: int = 1, lines: int = 80) -> Iterator[SeedResult]:
    """Run consecutive seeds in worker processes and yield their results."""
    with _processes(processes) as pool:
        yield from pool.map(partial(run_seed, lines=lines), range(first, first + count))


def find(plant: Callable[[Patcher], None], seeds: Iterable[int] = range(100)) -> SeedResult | None:
    """Return the result of the first seed that detects a planted bug, or None."""
    with _processes(1) as pool:
        found = (pool.submit(_run_with_plant, plant, seed).result() for seed in seeds)
        return next((result for result in found if result.failure), None)


def _run_with_plant(plant: Callable[[Patcher], None], seed: int) -> SeedResult:
    with pytest.MonkeyPatch.context() as planted:
        plant(planted)
        return run_seed(seed)
