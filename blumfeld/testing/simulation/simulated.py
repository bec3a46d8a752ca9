"""The `@simulated` decorator, which runs a coroutine test in a new simulation for each seed."""

from __future__ import annotations

import inspect
import os
import sys
from collections.abc import Callable, Coroutine, Iterable
from functools import wraps
from typing import TYPE_CHECKING, Any, TypeVar

from blumfeld.testing.helpers.arguments import configs
from blumfeld.testing.helpers.notices import note_each_test
from blumfeld.testing.simulation.cluster import SimulatedCluster
from blumfeld.testing.simulation.universe import Universe
from blumfeld.testing.simulation.world import World

if TYPE_CHECKING:
    from blumfeld.testing.helpers.arguments import Configs

T = TypeVar("T")

WORLD, SEED = "world", "seed"
RACK = "simulated"
"""The rack that simulated brokers get by default.

A rack of None would make runs differ, because Python 3.11 hashes None by address and aiokafka keeps brokers in sets.
"""


def simulated(
    *,
    seeds: int | Iterable[int] = 1,
    brokers: int = 3,
    config: Configs | None = None,
    limit_s: float = 3_600.0,
) -> Callable[[Callable[..., Coroutine[Any, Any, T]]], Callable[..., T | None]]:
    """Turn `async def test(world)` into a regular test that pytest runs once for each seed.

    Without pytest, `test()` runs all seeds in order and returns the last result, and `test(seed=7)` runs one seed. The
    exception of a failed run includes the event log and the command that reproduces the run.

    Args:
        seeds: The seeds to run, or a count N to run the seeds 0 to N-1. `pytest --seeds` overrides this argument.
        brokers: The number of brokers, which are ready when the test starts.
        config: Broker properties for all brokers.
        limit_s: The time limit of each run, in simulated seconds.

    Returns:
        The decorator. It raises TypeError unless the test is a coroutine function with a `world` parameter.
    """
    default_seeds = tuple(range(seeds)) if isinstance(seeds, int) else tuple(seeds)
    properties = {"broker.rack": RACK, **configs(config)}

    def decorate(test: Callable[..., Coroutine[Any, Any, T]]) -> Callable[..., T | None]:
        parameters = dict(_signature(test).parameters)
        if not inspect.iscoroutinefunction(test) or WORLD not in parameters:
            raise TypeError(f"@simulated requires a coroutine function with a `{WORLD}` parameter, got {test!r}")

        @wraps(test)
        def run(*arguments: Any, seed: int | None = None, **kwargs: Any) -> T | None:
            configs(config)  # again, so that its notes name this test
            result = None
            for current_seed in default_seeds if seed is None else (seed,):
                universe = Universe(current_seed)
                cluster = SimulatedCluster(universe, brokers=brokers, properties=properties)

                async def main(universe: Universe = universe, cluster: SimulatedCluster = cluster) -> T:
                    await cluster.start()
                    world = World(universe, cluster)
                    return await world.watch(test(*arguments, **{WORLD: world}, **kwargs))

                try:
                    result = universe.run(main(), limit_s=limit_s)
                except Exception as error:
                    error.add_note(f"\n{universe.event_log()}\n\n{_how_to_repeat(test, current_seed)}")
                    raise
                finally:
                    universe.close()
                    _note_dead_tasks(universe)
            return result

        del parameters[WORLD]
        parameters[SEED] = inspect.Parameter(SEED, inspect.Parameter.KEYWORD_ONLY)
        run.__signature__ = inspect.Signature(list(parameters.values()))  # type: ignore[attr-defined]
        run.simulated_seeds = default_seeds  # type: ignore[attr-defined]
        return run

    return decorate


def _signature(test: Callable[..., object]) -> inspect.Signature:
    """Return the signature without evaluating its annotations, whose names may exist only for type checkers."""
    if sys.version_info >= (3, 14):
        from annotationlib import Format

        return inspect.signature(test, annotation_format=Format.STRING)
    return inspect.signature(test)


def _note_dead_tasks(universe: Universe) -> None:
    for host in universe.hosts.values():
        if host._dead_tasks:
            note_each_test(
                f"a task of the simulated service {host.name} died with seed {universe.seed}, and nothing retrieved "
                f"its exception: {host._dead_tasks[0]}. Await the task, or create it in an asyncio.TaskGroup."
            )


def _how_to_repeat(test: Callable[..., object], seed: int) -> str:
    """Return instructions for reproducing the run with this seed."""
    running = os.environ.get("PYTEST_CURRENT_TEST")
    if running is None:
        command = f"{test.__qualname__}(seed={seed})"
    else:
        command = f"pytest --blumfeld-seeds {seed} '{running.rpartition(' ')[0].partition('[')[0]}'"
    if sys.flags.hash_randomization and not has_fixed_hashes():
        command += (
            "\nIf the rerun passes, the failure depends on the iteration order of a set of strings, which varies "
            "between processes\nunless PYTHONHASHSEED=0 or --blumfeld-seeds is used. Search for a reproducible seed "
            "with `pytest --blumfeld-seeds 0-99`."
        )
    return f"Seed {seed}. To reproduce: {command}"


def has_fixed_hashes() -> bool:
    """Return whether PYTHONHASHSEED is fixed, so that string sets have the same order in every process."""
    return os.environ.get("PYTHONHASHSEED", "random") != "random"
