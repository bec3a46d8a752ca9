"""Partition logs in Apache Kafka's file formats.

Appends run on the event loop's thread and take no lock. Worker threads do flushes, recovery and compaction. A read that
misses the page cache returns a function, which the caller runs in a thread.

`Log.append_as_leader` has a fast path for a single ordinary batch. It must never accept a batch that the general path
in `storage/log/append.py` rejects.

These rules keep flushed data intact:
- A flush syncs the data, indexes, snapshots, epoch file and directory before it advances the recovery point.
- A truncation lowers the checkpointed offsets first, and then removes segments from the newest to the oldest.
- Retention records the new log start offset in a worker thread before it deletes segments. It verifies a time index
  against the batches first, because the index has no checksum.
- `.kafka_cleanshutdown` is written last at shutdown, and removed first at startup.

`storage/log/invariants.py` asserts a log's offsets and segment order at every start, roll, truncation and removal. A
log without `partition.metadata` could belong to a deleted topic of the same name, so the broker uses it only if the
replica is in the ISR or is an eligible leader replica.

Records leave a log in one of two ways, and `storage/causes.py` lists the causes of each. Code that has a
`DeletionCause` renames the files to `.deleted`, or the directory to `-delete`, and schedules their deletion. All other
code passes the records to `Quarantine`, which moves them to a stray log. A wrong offset in a file without a checksum
therefore costs disk space, not records. `tests/style/test_removal_gate.py` lists the only functions that may remove or
truncate a file, and the simulations check that no valid batch vanishes during a start.

Periodic tasks follow the wall clock, which tests can advance. If the clock is set back, they run at once, and the files
that wait for deletion keep the rest of their delay.

Indexes are cached (64 MiB) instead of memory-mapped, because truncating a mapped file can crash the process.

The cleaner's offset map holds a key itself if it is shorter than 40 bytes, and otherwise its BLAKE2b digest. Apache
Kafka's holds MD5 digests. `docs/reference/compatibility.md` lists the differences that show in a log.
"""
