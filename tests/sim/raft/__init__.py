"""Simulates the Raft core with seeded faults: `python -m tests.sim.raft --seeds 1000`, or `--seed 42` to replay.

The seed determines the number of replicas, their clocks, disks and network, and every fault. `world.py` runs the
simulation, and `invariants.py` checks each step. `replica.py` and `disk.py` model a replica's environment.
`planted_bugs.py` has planted bugs that the simulation must detect.
"""
