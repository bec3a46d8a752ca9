"""Runs the full-cluster simulation and reports the faults and events.

python -m tests.sim.universe --seeds 300 --workers 2     run seeds 0 to 299
python -m tests.sim.universe --seed 42                   replay one seed and print its trace
python -m tests.sim.universe --plants                    find a seed below 100 that detects each planted bug
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from heapq import nlargest

from tests.sim.universe.planted_bugs import PLANTS
from tests.sim.universe.runner import SeedResult, find, run_seeds

REPORTED_SEEDS = 10
"""The number of most expensive seeds whose cost is reported."""


def _replay(seed: int) -> int:
    result = next(run_seeds(seed, 1, lines=2000))
    print(f"{result.story}\n{result.failure or 'passed'}")
    print(f"{result.simulated_s:.1f} simulated seconds in {result.cpu_s:.1f} s, fingerprint {result.fingerprint}")
    return bool(result.failure)


def _find_plants() -> int:
    missed = 0
    for plant in PLANTS:
        result = find(plant)
        missed += result is None
        noticed = "not detected" if result is None else f"seed {result.seed}: {result.failure.splitlines()[0]}"
        print(f"  {plant.__name__:<40} {noticed}", flush=True)
    return missed


def _run(first: int, count: int, workers: int) -> int:
    counts: Counter[str] = Counter()
    seeds: Counter[str] = Counter()
    failed: list[int] = []
    simulated_s = cpu_s = 0.0
    most_expensive: list[SeedResult] = []
    for result in run_seeds(first, count, workers):
        counts += result.counts
        seeds.update(result.counts.keys())
        simulated_s += result.simulated_s
        cpu_s += result.cpu_s
        most_expensive = nlargest(
            REPORTED_SEEDS, [*most_expensive, result._replace(story="")], key=lambda result: result.cpu_s
        )
        if result.failure:
            failed.append(result.seed)
            print(f"{result.story}\nseed {result.seed} failed: {result.failure}")
            print(f"replay: python -m tests.sim.universe --seed {result.seed}\n", flush=True)
    print(f"{count} seeds, {simulated_s:.0f} simulated seconds in {cpu_s:.0f} s of CPU time", end="")
    print(f" ({cpu_s / count:.2f} s per seed); most expensive seeds:")
    for result in most_expensive:
        faults = sum(times for what, times in result.counts.items() if what.startswith("fault: "))
        cost = f"{result.cpu_s:5.2f} s for {result.simulated_s:5.1f} simulated seconds"
        each_ms = 1000 * result.cpu_s / result.simulated_s
        print(f"  seed {result.seed:<6} {cost} ({each_ms:2.0f} ms each), {result.events} events: ", end="")
        print(f"{result.nodes} nodes, {result.clients} clients, {faults} faults")
    for what, times in sorted(counts.items()):
        print(f"  {what[:90]:<90} {times:>7}  in {100 * seeds[what] / count:3.0f} % of seeds")
    if failed:
        print(f"{len(failed)} of {count} seeds failed: {failed[:50]}")
    return bool(failed)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.universe", description=__doc__)
    parser.add_argument("--seeds", type=int, default=100, help="Number of seeds to run")
    parser.add_argument("--first", type=int, default=0, help="First seed")
    parser.add_argument("--seed", type=int, help="Run only this seed and print its trace")
    parser.add_argument("--workers", type=int, default=1, help="processes")
    parser.add_argument("--plants", action="store_true", help="Find a seed that detects each planted bug")
    options = parser.parse_args()
    if options.plants:
        return _find_plants()
    if options.seed is not None:
        return _replay(options.seed)
    return _run(options.first, options.seeds, options.workers)


if __name__ == "__main__":
    sys.exit(main())
