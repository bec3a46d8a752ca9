"""Provides the command line that most simulations share: run seeds in parallel, or search for planted bugs."""

from __future__ import annotations

import argparse
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, NamedTuple

import pytest

from tests.sim.transactions.planted_bugs import Patcher
from tests.sim.workers import workers

SEEDS_PER_TASK = 50
"""The number of seeds in one worker task."""
MAX_PRINTED_FAILURES = 5
"""The number of failures that are printed in full."""


class Summary(NamedTuple):
    """The results of a range of seeds."""

    occurrences: Counter[str]
    """The number of seeds in which each fault or event occurred."""
    steps: int
    done: int
    """The total of the simulation's progress metric, such as committed offsets."""
    failures: list[tuple[int, str]]


def nothing(_: Any) -> int:
    return 0


@dataclass(frozen=True)
class Simulation:
    """A simulation in `tests.sim`. `world(seed).run()` returns the final world or raises on a violation."""

    name: str
    world: Callable[..., Any]
    events: Sequence[str]
    plants: Mapping[Callable[[Patcher], None], int]
    """Each planted bug and the first seed to try."""
    counted: str = ""
    count: Callable[[Any], int] = nothing
    steps: int | None = None
    """The default number of steps before healing, if `world` accepts a `steps` argument."""

    def run_seed(self, seed: int) -> tuple[Any, str]:
        """Run one seed. Return the final world, or None and a failure report."""
        world = self.world(seed)
        try:
            return world.run(), ""
        except Exception:
            return None, f"{world.story}\n{traceback.format_exc()}"

    def run_seeds(self, first: int, count: int) -> Summary:
        """Run `count` consecutive seeds, starting at `first`."""
        occurrences: Counter[str] = Counter()
        steps = done = 0
        failures: list[tuple[int, str]] = []
        for seed in range(first, first + count):
            world, failure = self.run_seed(seed)
            if world is None:
                failures.append((seed, failure))
                continue
            occurrences.update(what for what, times in world.counts.items() if times)
            steps += world.steps
            done += self.count(world)
        return Summary(occurrences, steps, done, failures)

    def find_plant(self, plant: Callable[[Patcher], None], limit: int = 1_000) -> int | None:
        """Return a seed that fails with the planted bug and passes without it, or None."""
        for seed in (self.plants[plant], *range(limit)):
            with pytest.MonkeyPatch.context() as patch:
                plant(patch)
                is_found = self.run_seed(seed)[0] is None
            if is_found and self.run_seed(seed)[0] is not None:
                return seed
        return None

    def main(self, description: str | None) -> int:
        """Run the command line and return the exit code."""
        program = f"python -m tests.sim.{self.name}"
        parser = argparse.ArgumentParser(prog=program, description=description)
        parser.add_argument("--seeds", type=int, default=300, help="Number of seeds to run")
        parser.add_argument("--seed", type=int, help="Run only this seed")
        parser.add_argument("--first", type=int, default=0, help="First seed")
        parser.add_argument("--workers", type=int, default=1, help="Number of worker processes")
        parser.add_argument("--plants", action="store_true", help="Find a seed that detects each planted bug")
        if self.steps is not None:
            parser.add_argument("--steps", type=int, default=self.steps, help="Number of steps before healing")
        options = parser.parse_args()
        if options.plants:
            return self._find_plants()
        simulation = self
        if self.steps is not None and options.steps != self.steps:
            simulation = replace(self, world=partial(self.world, steps=options.steps))
            program += f" --steps {options.steps}"
        first, count = (options.first, options.seeds) if options.seed is None else (options.seed, 1)
        return simulation._run(program, first, count, options.workers)

    def _find_plants(self) -> int:
        missed = 0
        for plant in self.plants:
            seed = self.find_plant(plant)
            missed += seed is None
            print(f"  {plant.__name__:<44} {'not found' if seed is None else f'seed {seed}'}", flush=True)
        return int(missed > 0)

    def _run(self, program: str, first: int, count: int, processes: int) -> int:
        began = time.monotonic()
        occurrences: Counter[str] = Counter()
        steps = done = 0
        failed: list[int] = []
        for summary in self._summaries(first, count, processes):
            occurrences += summary.occurrences
            steps += summary.steps
            done += summary.done
            for seed, failure in summary.failures:
                failed.append(seed)
                if len(failed) <= MAX_PRINTED_FAILURES:
                    print(f"seed {seed} failed; replay: {program} --seed {seed}\n{failure}", flush=True)
        counted = f"{done} {self.counted}, " if self.counted else ""
        print(f"{count} seeds, {steps} steps, {counted}{time.monotonic() - began:.1f} s")
        for what in self.events:
            print(f"  {what:<28} in {100 * occurrences[what] / count:5.1f} % of seeds")
        if failed:
            print(f"{len(failed)} of {count} seeds failed: {failed[:50]}")
        return int(bool(failed))

    def _summaries(self, first: int, count: int, processes: int) -> Iterator[Summary]:
        starts = range(first, first + count, SEEDS_PER_TASK)
        counts = [min(SEEDS_PER_TASK, first + count - start) for start in starts]
        if processes == 1:
            yield from map(self.run_seeds, starts, counts)
        else:
            with workers(processes) as pool:
                yield from pool.map(self.run_seeds, starts, counts)
