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

from tests.sim.universe.plants import PLANTS
from tests.sim.universe.running import Life, find, lives

DEAREST = 10
"""The number of most expensive seeds whose cost is reported."""


def _tell(seed: int) -> int:
    life = next(lives(seed, 1, lines=2000))
    print(f"{life.story}\n{life.failure or 'passed'}")
    print(f"{life.simulated_s:.1f} simulated seconds in {life.cpu_s:.1f} s, fingerprint {life.fingerprint}")
    return bool(life.failure)


def _find_plants() -> int:
    missed = 0
    for plant in PLANTS:
        life = find(plant)
        missed += life is None
        noticed = "not detected" if life is None else f"seed {life.seed}: {life.failure.splitlines()[0]}"
        print(f"  {plant.__name__:<40} {noticed}", flush=True)
    return missed


def _run(first: int, count: int, workers: int) -> int:
    counts: Counter[str] = Counter()
    seeds: Counter[str] = Counter()
    failed: list[int] = []
    simulated_s = cpu_s = 0.0
    dearest: list[Life] = []
    for life in lives(first, count, workers):
        counts += life.counts
        seeds.update(life.counts.keys())
        simulated_s += life.simulated_s
        cpu_s += life.cpu_s
        dearest = nlargest(DEAREST, [*dearest, life._replace(story="")], key=lambda life: life.cpu_s)
        if life.failure:
            failed.append(life.seed)
            print(f"{life.story}\nseed {life.seed} failed: {life.failure}")
            print(f"replay: python -m tests.sim.universe --seed {life.seed}\n", flush=True)
    print(f"{count} seeds, {simulated_s:.0f} simulated seconds in {cpu_s:.0f} s of CPU time", end="")
    print(f" ({cpu_s / count:.2f} s per seed); most expensive seeds:")
    for life in dearest:
        faults = sum(times for what, times in life.counts.items() if what.startswith("fault: "))
        cost = f"{life.cpu_s:5.2f} s for {life.simulated_s:5.1f} simulated seconds"
        each_ms = 1000 * life.cpu_s / life.simulated_s
        print(f"  seed {life.seed:<6} {cost} ({each_ms:2.0f} ms each), {life.events} events: ", end="")
        print(f"{life.nodes} nodes, {life.clients} clients, {faults} faults")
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
        return _tell(options.seed)
    return _run(options.first, options.seeds, options.workers)


if __name__ == "__main__":
    sys.exit(main())
