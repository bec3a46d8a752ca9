"""Warms up the fork server by running short simulations, which import and compile everything that seeds need.

Otherwise the first seed in each worker would take a second longer.
"""

from __future__ import annotations

import gc
from contextlib import suppress

from tests.sim.universe.world import World

SECONDS = 5.0
"""The duration of the fault phase, long enough to run each code path once."""
SEEDS = (37, 1)
"""One seed has a consumer group, a share group and an operator, and the other has a streams group."""

for seed in SEEDS:
    with suppress(Exception):  # An error here would kill the fork server. The real seeds report it properly.
        World(seed, SECONDS).run()
gc.collect()
gc.freeze()  # Keeps the collector from scanning the preloaded objects in every worker.
