"""Truncate, crash and recover a copy of a live log, and check the copy after each step.

A cluster truncates only a few batches per seed, and hardly ever a transaction marker or a whole segment. A copy can be
truncated anywhere, at the cost of a few milliseconds.
"""

from __future__ import annotations

from random import Random

from blumfeld.env.disk import make_durable_directories
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.protocol.records import Record, build_batch
from blumfeld.storage.directories.log_directory import LogDirectory
from blumfeld.storage.log.unified_log import Log
from tests.sim.universe.log_checks import CheckedLog
from tests.sim.universe.stored import Batch, file_at


class _Disk(FaultyDisk):
    call_s = 0.0


def rehearse_recovery(original: CheckedLog, random: Random) -> None:
    """Run the rehearsal on a copy of a log that is neither compacted nor trimmed. Raise Violation on a failure."""
    source, disk = original.log, _Disk(random.getrandbits(32))
    clock = source.log_dir.clock
    make_durable_directories(disk, source.directory)
    for name in original.disk._directory(source.directory).entries:
        file = file_at(original.disk, f"{source.directory}/{name}")
        if file is not None:
            disk.write_file_atomically(f"{source.directory}/{name}", bytes(file.content).ljust(file.size, b"\0"))

    def reopen(step: str, recovery_point: int, *, clean: bool = False) -> CheckedLog:
        log_dir = LogDirectory(source.log_dir.path, disk, clock)
        log_dir.id = source.log_dir.id  # Without an ID, the copy would not update its `extent-checkpoint`.
        log = Log.open(
            source.directory, source.config, disk, clock, clean=clean, recovery_point=recovery_point, log_dir=log_dir
        )
        return CheckedLog(f"a copy of {original.name} after {step}", disk, log, random)

    def check(copy: CheckedLog, expected: list[Batch], kept: int) -> None:
        copy.log.update_high_watermark(random.choice([batch.base for batch in expected] or [0]))
        copy.check()
        copy.check_reads()
        if copy.batches != expected[: len(copy.batches)] or copy.end < kept:
            copy.fail(f"it ends at {copy.end} and must have the first {kept} offsets unchanged")

    copy = reopen("a kill", source.checkpoint_point)
    check(copy, original.batches, original.end)
    if random.random() < 0.5:
        copy.log.close()
        copy = reopen("a clean stop", copy.log.checkpoint_point, clean=True)

    count = random.randrange(max(len(original.batches) - random.choice((5, 50)), 0), len(original.batches))
    cut = original.batches[count].base
    copy.name += f" and a truncation to {cut}"
    copy.log.truncate_to(cut)
    check(copy, original.batches[:count], cut)

    # Other batches take the same offsets, so that stale index entries and snapshots look valid again.
    while copy.log.log_end_offset <= original.end:
        records = [Record(index, clock.time_ms(), None, b"new") for index in range(random.randrange(1, 40))]
        copy.log.append_as_leader(build_batch(records), source.latest_epoch + 1, now_ms=clock.time_ms())
        if random.random() < 0.1:
            copy.log.flush()
    copy.check()
    copy.check_reads()

    ending, kept = random.choice(("a clean stop", "a kill", "a power cut", "a power cut")), copy.end
    if ending == "a clean stop":
        copy.log.close()
    elif ending == "a power cut":
        kept = copy.log.recovery_point
    if ending == "a kill":
        disk.kill()
    else:
        disk.crash()
    step = f"a truncation to {cut} and {ending}"
    recovered = reopen(step, copy.log.checkpoint_point, clean=ending == "a clean stop")
    recovered.check()
    may_be_undone = ending == "a power cut" and kept <= cut  # A truncation is durable only after the next flush.
    is_undone = may_be_undone and recovered.batches[count : count + 1] == original.batches[count : count + 1]
    check(recovered, original.batches if is_undone else copy.batches, kept)
