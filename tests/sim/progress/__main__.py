"""Runs every operation under every persistent fault.

python -m tests.sim.progress --seeds 10                         run seeds 0 to 9 of each fault
python -m tests.sim.progress --fault leader_is_down --seed 4    replay one run
python -m tests.sim.progress --only reassign                    run only the operations with this prefix
python -m tests.sim.progress --plants                           check that each planted bug is detected
"""

from __future__ import annotations

import argparse
import sys
import time
import traceback
from functools import partial
from itertools import product

from tests.sim.progress.faults import FAULTS
from tests.sim.progress.planted_bugs import PLANTS, is_detected
from tests.sim.progress.table import NoProgress, run, select
from tests.sim.workers import workers


def _report(case, only):
    """Run one fault with one seed. Return whether it passed, and the text to print."""
    fault, seed = case
    began = time.process_time()
    try:
        universe = run(fault, seed, only).universe
    except Exception as error:
        return False, "".join(traceback.format_exception(error, limit=0 if isinstance(error, NoProgress) else -4))
    cost = f"{universe.elapsed_s:.0f} simulated s, {universe.events} events, {time.process_time() - began:.1f} CPU s"
    return True, f"{fault}, seed {seed}: {cost}"


def main():
    parser = argparse.ArgumentParser(
        prog="python -m tests.sim.progress", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--fault", choices=FAULTS, metavar="NAME", help="Run only this fault")
    parser.add_argument(
        "--only", nargs="+", default=[], metavar="PREFIX", help="Run only the operations with these prefixes"
    )
    parser.add_argument("--seeds", type=int, default=1, help="Number of seeds to run for each fault")
    parser.add_argument("--seed", type=int, help="Run only this seed")
    parser.add_argument("--workers", type=int, default=1, help="Number of worker processes")
    parser.add_argument("--plants", action="store_true", help="Check that each planted bug is detected")
    options = parser.parse_args()
    if options.plants:
        missed = [plant.__name__ for plant in PLANTS if not is_detected(plant)]
        print(f"{len(PLANTS) - len(missed)} of {len(PLANTS)} planted bugs were detected", *missed, sep="\n  missed: ")
        return int(bool(missed))
    faults = [name for name in FAULTS if options.fault in (None, name) and select(name, options.only)]
    if not faults:
        parser.error(f"no operation with the prefixes {options.only} applies; tests/sim/progress/table.py lists them")
    seeds = range(options.seeds) if options.seed is None else [options.seed]
    failures = 0
    with workers(options.workers) as pool:
        for has_passed, text in pool.map(partial(_report, only=options.only), product(faults, seeds)):
            failures += not has_passed
            print(text, flush=True)
    print(f"{failures} of {len(faults) * len(seeds)} runs failed")
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
