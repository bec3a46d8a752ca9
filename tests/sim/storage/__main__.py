"""Runs the storage simulation and reports the faults and events.

python -m tests.sim.storage --seeds 300            run seeds 0 to 299
python -m tests.sim.storage --seed 42              replay one seed
"""

from __future__ import annotations

import argparse
import sys
import time
import traceback
from collections import Counter

from tests.sim.storage.world import STEPS, SimulationFailure, World
from tests.sim.workers import workers

REQUIRED_EVENTS = ("crash", "roll", "truncate", "compact", "deleted segment noticed")
"""The events that must occur in at least 5 % of the seeds."""
_CHUNK = 20


def run_seeds(first: int, count: int, steps: int = STEPS) -> tuple[Counter[str], list[str]]:
    """Run consecutive seeds. Return the number of seeds in which each event occurred, and the failures."""
    occurrences: Counter[str] = Counter()
    failures: list[str] = []
    for seed in range(first, first + count):
        world = World(seed, steps)
        try:
            world.run()
        except SimulationFailure as failure:
            failures.append(f"{failure}\n{traceback.format_exc()}")
        occurrences.update(world.counts.keys())
    return occurrences, failures


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.storage", description=__doc__)
    parser.add_argument("--seeds", type=int, default=300, help="Number of seeds to run")
    parser.add_argument("--seed", type=int, help="Run only this seed")
    parser.add_argument("--first", type=int, default=0, help="First seed")
    parser.add_argument("--steps", type=int, default=STEPS, help="Number of steps per seed")
    parser.add_argument("--workers", type=int, default=1, help="Number of worker processes")
    options = parser.parse_args()
    first, count = (options.first, options.seeds) if options.seed is None else (options.seed, 1)
    began = time.monotonic()
    occurrences: Counter[str] = Counter()
    failures: list[str] = []
    chunks = [(start, min(_CHUNK, first + count - start)) for start in range(first, first + count, _CHUNK)]
    with workers(options.workers) as pool:
        jobs = [pool.submit(run_seeds, start, size, options.steps) for start, size in chunks]
        for job in jobs:
            found, failed = job.result()
            occurrences.update(found)
            failures += failed
            for failure in failed:
                print(failure.partition("\n")[0], flush=True)
    seconds = time.monotonic() - began
    print(f"{count} seeds of {options.steps} steps in {seconds:.1f} s, {len(failures)} failures")
    for what, seeds in sorted(occurrences.items()):
        print(f"  {what:<36} in {100 * seeds / count:5.1f} % of seeds")
    for failure in failures[:3]:
        print("\n" + failure)
    rare = [what for what in REQUIRED_EVENTS if count >= 100 and occurrences[what] < count * 0.05]
    if rare:
        print(f"too rare: {rare}")
    return 1 if failures or rare else 0


if __name__ == "__main__":
    sys.exit(main())
