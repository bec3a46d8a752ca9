"""To be imported by the process from which those are forked that run seeds: it imports and compiles what they need.

That takes a second, which would be the first seed's in each of them.
"""

from __future__ import annotations

import gc
from contextlib import suppress

from tests.sim.universe.world import World

SECONDS = 5.0
"""Of faults; then all heals, and everything has been used once."""
SEEDS = (37, 1)
"""One has a consumer group, a share group and an operator, the other a streams group."""

for seed in SEEDS:
    with suppress(Exception):  # An error here would kill the fork server. The real seeds report it properly.
        World(seed, SECONDS).run()
gc.collect()
gc.freeze()  # what is there now is there for good
