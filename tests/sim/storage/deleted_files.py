"""Deletes any one file on a copy of the simulated disk, and checks that no loss goes unnoticed or spreads.

A replica that lacks records before its last one would make its followers delete them, or would never replicate them.
It must therefore be reported as damaged. A log may end early unnoticed only after a crash, which removes the replica
from the ISR.
"""

from __future__ import annotations

from contextlib import suppress

from blumfeld.env.clock import ManualClock
from blumfeld.env.faulty_disk import FaultyDisk
from tests.sim.start_checks import files_of
from tests.sim.storage.checks import require
from tests.storage.builders import batch
from tests.storage.manager_harness import LogManagerHarness

KEY = ("topic", 0)


class _Copy(LogManagerHarness):
    """A log manager on a disk that holds `files`."""

    def __init__(self, files, now_ms):
        clock = ManualClock()
        clock.advance(ms=max(now_ms - clock.time_ms(), 0))
        super().__init__(FaultyDisk(0, clock=clock), clock, "/logs")
        for path, data in files.items():
            self.disk.make_directories(path.rpartition("/")[0])
            self.disk.open(path, create=True).append(data)
        self.disk.kill()

    def start(self):
        return self.open(cluster_id="cluster").get(*KEY)

    @property
    def damage(self):
        return self.manager.damaged.damage_of(*KEY)


def _batches(log):
    """Return the base offset of each batch at or above the log start offset, with the path of its segment."""
    return {
        header[0]: segment.data.path
        for segment in log.segments
        for _, header, _ in segment.batches()
        if header[0] + header[6] >= log.log_start_offset
    }


def check(disk, random, now_ms, trimmed):
    """Delete a file before a start, or while the log is open and before a stop or a kill. Return the events.

    `trimmed` is the highest log start offset that retention or DeleteRecords has ever set.
    """
    files = files_of(disk)
    if "/logs/meta.properties" not in files:
        return []
    copy = _Copy(files, now_ms)
    if (log := copy.start()) is None:
        return []
    expected, end, sealed_to = _batches(log), log.log_end_offset, log.sealed_to
    is_running = random.random() < 0.5
    if is_running:
        files = files_of(copy.disk)
    else:
        copy = _Copy(files, now_ms)
    paths = [path for path in files if "/topic-0/" in path or path.endswith("-checkpoint")]
    paths = [path for path in paths if not path.endswith(".swap")]  # Recovery has yet to adopt it as a segment.
    path = random.choice(random.choice((paths, [path for path in paths if path.endswith(".log")])) or paths or [None])
    if path is None:
        return []
    copy.disk.remove(path)
    if is_running:
        _use_and_stop(copy, log, path, random)
        end = log.log_end_offset
    log = copy.start()
    what = f"after {path} was deleted from a {'running' if is_running else 'stopped'} broker"
    require(not copy.manager.directories[0].offline, f"the log directory is offline {what}")
    if log is not None:
        found = _batches(log)
        may_end_early = copy.manager.directories[0].clean_epoch is None and path.endswith(".log")
        lost = [base for base in expected if base not in found and (base < log.log_end_offset or not may_end_early)]
        lost = [base for base in lost if base >= min(trimmed, log.log_start_offset)]
        require(not lost, f"the batches at {lost} are lost unnoticed {what}")
        return ["deleted file without a gap"]
    if copy.damage is not None:
        require(path.endswith((".log", ".txnindex")), f"a loss is reported {what}: {copy.damage}")
        _accept_loss(copy, {base for base, other in expected.items() if other != path}, path, end, sealed_to, what)
    return ["deleted segment noticed"]


def _use_and_stop(copy, log, path, random):
    for segment in log.segments:
        segment.close_handles()
    if random.random() < 0.7:
        for segment in log.segments:
            result = log.read(max(segment.base_offset, log.log_start_offset), 1)
            if result.blocking_read is not None:
                result.blocking_read()
        for _ in range(random.randrange(4)):
            log.append_as_follower(batch(base_offset=log.log_end_offset, leader_epoch=max(log.latest_epoch, 0)))
        with suppress(OSError):
            log.flush()
        copy.advance()
    require(not log.offline, f"the log directory is offline because {path} was deleted")
    copy.manager.close(1) if random.random() < 0.5 else copy.release()


def _accept_loss(copy, intact, path, end, sealed_to, what):
    """Continue as a partition's only replica does. The loss must cost one segment, and be reported only once."""
    copy.manager.damaged.accept_loss(*KEY)
    for is_restarted in (False, True):
        if is_restarted:
            copy.release()
        log = copy.start() if is_restarted else copy.manager.get(*KEY)
        require(copy.damage is None, f"the accepted loss is reported again {what}: {copy.damage}")
        if int(path.rpartition("/")[2][:20]) < sealed_to:
            require(log.log_end_offset == end, f"the log ends at {log.log_end_offset} instead of {end} {what}")
            require(intact <= _batches(log).keys(), f"other segments are lost {what}")
