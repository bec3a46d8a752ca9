"""Simulates transactions with seeded faults: `python -m tests.sim.transactions --seeds 1000`, or `--seed 42`.

Successive coordinators (`coordinator.py`) run the real `TransactionMachine` on a real `Shard` over an in-memory log
(`log.py`). Partitions use the real producer state and offset store (`partitions.py`). Clients of both transaction
protocols share transactional IDs (`clients.py`). The network delays, loses and duplicates messages (`world.py`).
`checks.py` has the invariants, and `planted_bugs.py` the planted bugs.
"""
