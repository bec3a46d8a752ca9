"""The storage simulation on a disk that fills up at random steps, with and without a crash.

The base world checks that no flushed record is lost. This one adds an operator who provides room only after a start or
a truncation has failed, and checks that the failure has left the disk no fuller.
"""

from __future__ import annotations

import errno
from random import Random

from blumfeld.storage.directories.strays import HEADROOM_BYTES
from blumfeld.storage.errors import NoRoomForCopy
from tests.sim import start_checks
from tests.sim.full_disk import capacity
from tests.sim.storage.checks import require
from tests.sim.storage.world import STEPS, World

FILL_CHANCE = 0.012


class FullDiskWorld(World):
    def __init__(self, seed: int, steps: int = STEPS) -> None:
        super().__init__(seed, steps)
        self._fill_random = Random(f"full disk {seed}")

    def _take(self, action: str) -> None:
        random = self._fill_random
        if random.random() < FILL_CHANCE:
            self.counts["disk filled"] += 1
            free = random.choice((0, HEADROOM_BYTES)) + random.choice((0, random.randrange(3_000)))
            capacity.leave_free(self.disk, free)
            super()._take(random.choice(("crash", "crash", "kill", "truncate_committed", "wait")))
        elif random.random() < FILL_CHANCE:
            capacity.unlimit(self.disk)
        super()._take(action)

    def truncate_committed(self) -> None:
        """Ask for a truncation whose permanent copy cannot fit, which must change nothing."""
        log = self.log
        if log.log_start_offset < log.high_watermark and self.disk.free_bytes("") < HEADROOM_BYTES and log.size:
            if log.log_dir.strays or log.high_watermark <= log.segments[0].base_offset:
                return
            before = start_checks.files_of(self.disk)
            try:
                log.truncate_to(log.log_start_offset)
            except NoRoomForCopy:
                self.counts["truncation refused"] += 1
            require(start_checks.files_of(self.disk) == before, "a truncation without room has changed the disk")

    def open(self) -> None:
        """Start, and start again with the room that an error asks for."""
        while True:
            before = capacity.sizes(self.disk)
            try:
                super().open()
            except NoRoomForCopy as error:
                self.counts["start refused"] += 1
                capacity.check_no_fuller(before, self.disk)
                capacity.leave_free(self.disk, capacity.needed_bytes(str(error)))
            except OSError as error:
                if error.errno != errno.ENOSPC or not capacity.is_limited(self.disk):
                    raise
                self.counts["start on a full disk failed"] += 1
                capacity.check_no_fuller(before, self.disk)
                capacity.unlimit(self.disk)
            else:
                if capacity.is_limited(self.disk):
                    self.counts["start on a full disk succeeded"] += 1
                    if self._fill_random.random() < 0.6:  # Otherwise nearly every append would cause a restart.
                        capacity.unlimit(self.disk)
                return
            self.disk.kill()

    def _before_start(self) -> dict[bytes, str]:
        return capacity.without_expiring(super()._before_start(), self.disk)
