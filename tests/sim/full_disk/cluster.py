"""The full-cluster simulation in which half of the faults fill a node's disk, with and without a crash.

The monitor of the base world checks that no replica loses a committed record.
"""

from __future__ import annotations

import asyncio
from random import Random
from typing import TYPE_CHECKING

from blumfeld.storage.directories.strays import HEADROOM_BYTES
from tests.sim.full_disk import capacity
from tests.sim.universe.world import World

if TYPE_CHECKING:
    from blumfeld.testing.simulation import SimulatedNode


class FullDiskWorld(World):
    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self._fill_random = Random(f"full disk {seed}")

    async def _inject_fault(self) -> None:
        nodes = [node for node in self.cluster.nodes.values() if node.id not in self._busy and node.is_up]
        if not nodes or not self.may_die() or self._fill_random.random() < 0.5:
            await super()._inject_fault()
            return
        node = self._fill_random.choice(nodes)
        self._busy.add(node.id)
        self.tell(f"FAULT fill_disk {node.host.name}")
        try:
            await self._fill_disk(node)
        except Exception as error:  # The base world drops the faults that have ended.
            self.report_failure(error)
        self.tell(f"end of fill_disk {node.host.name}")
        self._busy.discard(node.id)

    async def _fill_disk(self, node: SimulatedNode) -> None:
        random, disk = self._fill_random, node.host.disk
        ending = random.choice(("none", "kill", "power", "power"))
        if ending == "power" and not await self.may_lose_a_cache(node):
            ending = "kill"
        self.count(f"disk filled, then: {ending}")
        capacity.leave_free(disk, random.choice((0, HEADROOM_BYTES)) + random.choice((0, random.randrange(8_000))))
        await asyncio.sleep(random.choice((0.0, random.uniform(0.0, 3.0))))
        if ending == "power":
            node.cut_power()
        elif ending == "kill" and self.may_die():
            node.kill()
        if node.node is None:
            await self._start_on_full_disk(node)
        await asyncio.sleep(random.uniform(0.0, 3.0))
        capacity.unlimit(disk)
        await node.stop()
        self.revive(node)

    async def _start_on_full_disk(self, node: SimulatedNode) -> None:
        before = capacity.sizes(node.host.disk)
        node.start()
        watch = node.start.__self__  # the node's `StartWatch`
        watch._before = capacity.without_expiring(watch._before, node.host.disk)
        for _ in range(100):
            await asyncio.sleep(0.05)
            if node.is_up:
                self.count("start on a full disk succeeded")
                return
            if node.node is None:
                if watch._is_open:  # The node replicates before it is ready, which can use the remaining space.
                    self.count("start on a full disk opened its logs, then replication filled the disk")
                    capacity.check_no_partial_copy(node.host.disk)
                else:
                    self.count("start on a full disk failed")
                    capacity.check_no_fuller(before, node.host.disk)
                return
