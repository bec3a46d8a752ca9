"""Fuzzes a broker listener, a controller listener, SASL authentication and TLS.

python -m tests.sim.fuzz --frames 100000           use the current time as the seed
python -m tests.sim.fuzz --frames 100000 --seed 7  repeat the same frames (their arrival order may differ)
python -m tests.sim.fuzz --only controller         fuzz only the controller listener of one of three nodes
python -m tests.sim.fuzz --only logins             fuzz only SASL authentication (or: tls)
python -m tests.sim.fuzz --only kernel         only compare the compiled kernel with the interpreted one
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from pathlib import Path

from blumfeld.kernel import FORM, kernel
from tests.kernel.agreement import compare
from tests.sim.fuzz.run import Defect, FuzzStats, fuzz, fuzz_controller
from tests.sim.fuzz.security import fuzz_sasl, fuzz_tls

BROKER, CONTROLLER, LOGINS, TLS, KERNEL = "broker", "controller", "logins", "tls", "kernel"
SHARES = {KERNEL: 2, BROKER: 1, CONTROLLER: 10, LOGINS: 10, TLS: 50}
"""The divisor of --frames for each target. The targets other than the broker have fewer message types."""


def run(listener: str, frames: int, seed: int) -> FuzzStats | str:
    """Fuzz one target. Raise Defect on a failure."""
    if listener == KERNEL:
        return f"{FORM}, {dict(compare(kernel, seed, frames))}"
    if listener == CONTROLLER:
        return fuzz_controller(frames, seed)
    with tempfile.TemporaryDirectory(prefix="blumfeld-fuzz-") as scratch:
        if listener == BROKER:
            return fuzz(frames, seed, Path(scratch) / "data")
        return (fuzz_sasl if listener == LOGINS else fuzz_tls)(frames, seed, Path(scratch))


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.fuzz", description=__doc__)
    parser.add_argument("--frames", type=int, default=100_000, help="Number of mutated frames to send to the broker")
    parser.add_argument("--seed", type=int, default=None, help="Random seed (default: the current time)")
    parser.add_argument("--only", choices=tuple(SHARES), help="Fuzz only this target")
    options = parser.parse_args()
    seed = int(time.time()) if options.seed is None else options.seed
    counts = {listener: max(options.frames // share, 1) for listener, share in SHARES.items()}
    if options.only:
        counts = {options.only: options.frames}
    for listener, frames in counts.items():
        began = time.monotonic()
        try:
            tally = run(listener, frames, seed)
        except Defect as defect:
            print(defect)
            return 1
        print(f"{listener}, seed {seed}: {tally}\n  {time.monotonic() - began:.1f} s", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
