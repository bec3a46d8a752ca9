"""Run the accident matrix, or some of its cases.

python -m tests.sim.accidents --seed 1                       every case, with real processes
python -m tests.sim.accidents --seed 1 --simulated           every case, with simulated nodes
python -m tests.sim.accidents --seed 1 'static-kill3-wipe*'  the cases whose names match
"""

from __future__ import annotations

import argparse
import os
import sys
from collections import Counter
from fnmatch import fnmatch

from tests.sim.accidents import processes, simulated
from tests.sim.accidents.accident import AccidentFailed
from tests.sim.accidents.cases import all_cases

COMMAND = "python -m tests.sim.accidents"


def main() -> int:
    parser = argparse.ArgumentParser(prog=COMMAND, description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("patterns", nargs="*", default=["*"], help="names of cases; * and ? match any characters")
    parser.add_argument("--seed", type=int, default=0, help="chooses the nodes, the records and the flipped bits")
    parser.add_argument("--simulated", action="store_true", help="use simulated nodes instead of processes")
    parser.add_argument("--list", action="store_true", help="print the names of the cases and exit")
    options = parser.parse_args()
    cases = [case for name, case in all_cases().items() if any(fnmatch(name, each) for each in options.patterns)]
    if not cases:
        parser.error(f"no case matches {' '.join(options.patterns)}; --list prints the names")
    if options.list:
        print("\n".join(case.name for case in cases))
        return 0
    run = simulated.run if options.simulated else processes.run
    outcomes: Counter[str] = Counter()
    for case in cases:
        try:
            outcome = ", ".join(run(case, options.seed)) or "automatic"
            print(f"{case.name:<42} {outcome}", flush=True)
        except AccidentFailed as failure:
            outcome, lines = "FAILED", str(failure).splitlines()
            print(*lines[:-1] if len(cases) == 1 else (), f"{case.name:<42} FAILED {lines[-1]}", sep="\n")
            flag = " --simulated" * options.simulated
            print(f"  replay: {COMMAND} --seed {options.seed}{flag} {case.name}", flush=True)
        outcomes[outcome] += 1
    print(f"{len(cases)} cases: " + ", ".join(f"{count} {outcome}" for outcome, count in outcomes.most_common()))
    return int("FAILED" in outcomes)


if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":  # A simulation repeats only if sets have the same order.
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], {**os.environ, "PYTHONHASHSEED": "0"})
    sys.exit(main())
