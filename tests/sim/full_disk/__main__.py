"""Runs the simulations with disks that fill up.

python -m tests.sim.full_disk storage --seeds 300
python -m tests.sim.full_disk cluster --seeds 50
python -m tests.sim.full_disk cluster --first 42 --seeds 1     replay one seed
"""

from __future__ import annotations

import argparse
import os
import sys
import traceback
from collections import Counter

from tests.sim.full_disk import cluster, storage

COMMAND = "python -m tests.sim.full_disk"
WORLDS = {"storage": storage.FullDiskWorld, "cluster": cluster.FullDiskWorld}


def main() -> int:
    parser = argparse.ArgumentParser(prog=COMMAND, description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("world", choices=WORLDS)
    parser.add_argument("--seeds", type=int, default=50, help="Number of seeds to run")
    parser.add_argument("--first", type=int, default=0, help="First seed")
    options = parser.parse_args()
    counts: Counter[str] = Counter()
    failures = 0
    for seed in range(options.first, options.first + options.seeds):
        world = WORLDS[options.world](seed)
        try:
            world.run()
        except Exception as error:
            failures += 1
            if options.seeds == 1:
                print(world.universe.story(2000) if options.world == "cluster" else "", traceback.format_exc())
            print(f"seed {seed}: {type(error).__name__}: {str(error).splitlines()[0]}")
            print(f"  replay: {COMMAND} {options.world} --first {seed} --seeds 1", flush=True)
        counts += world.counts
    for what, times in sorted(counts.items()):
        if any(word in what for word in ("disk f", "full disk", "refused", "without", "Cannot open")):
            print(f"  {what[:90]:<90} {times:>7}")
    print(f"{options.seeds} seeds, {failures} failures")
    return int(failures > 0)


if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":  # A simulation repeats only if sets have the same order.
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], {**os.environ, "PYTHONHASHSEED": "0"})
    sys.exit(main())
