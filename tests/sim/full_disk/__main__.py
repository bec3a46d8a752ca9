"""Runs the simulations with disks that fill up.

python -m tests.sim.full_disk storage --seeds 300
python -m tests.sim.full_disk cluster --seeds 50
python -m tests.sim.full_disk cluster --first 42 --seeds 1     replay one seed
"""

from __future__ import annotations

import argparse
import os
import sys
from collections import Counter
from functools import partial

from tests.sim.full_disk.runner import COMMAND, WORLDS, run_seed
from tests.sim.workers import workers


def main() -> int:
    parser = argparse.ArgumentParser(prog=COMMAND, description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("world", choices=WORLDS, nargs="?", default="storage")
    parser.add_argument("--seeds", type=int, default=50, help="Number of seeds to run")
    parser.add_argument("--first", type=int, default=0, help="First seed")
    parser.add_argument("--workers", type=int, default=1, help="Number of worker processes")
    options = parser.parse_args()
    counts: Counter[str] = Counter()
    failures = 0
    run = partial(run_seed, options.world, with_trace=options.seeds == 1)
    with workers(options.workers) as pool:
        for found, failure in pool.map(run, range(options.first, options.first + options.seeds)):
            counts += found
            if failure:
                failures += 1
                print(failure, flush=True)
    for what, times in sorted(counts.items()):
        if any(word in what for word in ("disk f", "full disk", "refused", "without", "Cannot open")):
            print(f"  {what[:90]:<90} {times:>7}")
    print(f"{options.seeds} seeds, {failures} failures")
    return int(failures > 0)


if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":  # A simulation repeats only if sets have the same order.
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], {**os.environ, "PYTHONHASHSEED": "0"})
    sys.exit(main())
