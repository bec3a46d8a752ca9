"""Deleted indexes are rebuilt at startup, so that aborted records stay hidden from read_committed consumers."""

import random
from collections import Counter
from fnmatch import fnmatch

import pytest

from blumfeld.env.memory_disk import MemoryDisk
from blumfeld.storage.errors import CorruptLog
from blumfeld.storage.log import index_rebuild
from blumfeld.storage.segment.txn_index import TransactionIndex
from tests.storage.transactional_writes import end, write


@pytest.fixture
def disk():
    return MemoryDisk()


def entries(log):
    return [[aborted.as_tuple() for aborted in segment.txn_index.all()] for segment in log.segments]


def delete(bench, patterns):
    for name in bench.names():
        if any(fnmatch(name, pattern) for pattern in patterns.split()):
            bench.disk.remove(f"{bench.directory}/{name}")


def write_and_close(bench, seed=0):
    """Write interleaved transactions that span ten segments, and return the entries of each transaction index."""
    choices, sequences = random.Random(seed), Counter()
    for offset in range(70):
        producer = choices.randrange(3)
        if offset % 7 == 0:
            bench.log.roll()
        if choices.random() < 0.3:
            end(bench, producer, commit=choices.random() < 0.4)
        else:
            write(bench, producer, sequences[producer])
            sequences[producer] += 1
    expected = entries(bench.log)
    assert any(expected)
    bench.log.close()
    return expected


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("clean", [True, False])
@pytest.mark.parametrize("snapshots", ["", "*.snapshot", "*[0-4].snapshot"])
@pytest.mark.parametrize("indexes", ["*index", "*.index", "*.txnindex", "*[13579].*index", "*[02468].txnindex"])
def test_rebuilt_indexes_equal_the_deleted_ones(bench, indexes, snapshots, clean, seed):
    expected = write_and_close(bench, seed)
    delete(bench, f"{indexes} {snapshots}")
    assert entries(bench.open(clean=clean, recovery_point=50)) == expected
    assert entries(bench.restart()) == expected


@pytest.mark.parametrize("indexes", ["*index", "*.txnindex"])
def test_a_marker_before_the_last_batches_is_indexed_after_an_interrupted_rebuild(bench, monkeypatch, indexes):
    for producer, later_batches in ((1, 0), (2, 12)):
        write(bench, producer, 0)
        end(bench, producer, commit=False)
        bench.fill(later_batches)
        bench.log.roll()
    expected, replace = entries(bench.log), TransactionIndex.replace
    bench.log.close()
    delete(bench, indexes)

    def fail_in_second_segment(index, aborted):
        if aborted[0].producer_id == 2:
            raise KeyboardInterrupt
        replace(index, aborted)

    with monkeypatch.context() as patch:
        patch.setattr(TransactionIndex, "replace", fail_in_second_segment)
        with pytest.raises(KeyboardInterrupt):
            bench.open(clean=True)
    assert entries(bench.open(clean=True)) == expected


@pytest.mark.parametrize("has_empty_abort", [False, True])
def test_a_normal_start_replays_no_segment(bench, monkeypatch, has_empty_abort):
    for producer, commit in enumerate((True, False, True)):
        bench.log.roll()
        write(bench, producer, 0)
        end(bench, producer, commit=commit)
    if has_empty_abort:
        end(bench, 9, commit=False)
        bench.restart()
    expected = entries(bench.log)
    monkeypatch.setattr(index_rebuild, "_replay_transactions", lambda *_: pytest.fail("a segment was scanned"))
    assert entries(bench.restart()) == expected


def test_a_marker_that_was_flipped_to_commit_keeps_the_log_closed(bench):
    write(bench, 1, 0)
    position = bench.log.size
    end(bench, 1, commit=False)
    bench.log.close()
    delete(bench, "*index")
    bench.overwrite(f"{0:020}.log", position + 69, b"\1")
    with pytest.raises(CorruptLog, match="cannot be indexed"):
        bench.open(clean=True)


def test_the_next_abort_restores_an_index_that_was_deleted_while_the_log_was_open(bench):
    for producer in (1, 2):
        write(bench, producer, 0)
        delete(bench, "*.txnindex")
        end(bench, producer, commit=False)
    expected = entries(bench.log)
    assert entries(bench.restart()) == expected


@pytest.mark.parametrize("deleted", ["*index", "*.txnindex", "*.txnindex *.snapshot"])
def test_every_segment_gets_its_indexes_back(bench, deleted):
    for producer in (1, 2, 3, 4):
        write(bench, producer, 0)
        bench.log.roll()
    # Producer 9 has no records. The startup does not read the markers that are followed by many batches.
    for producer, later_batches in ((9, 0), (4, 0), (3, 0), (2, 12), (1, 12)):
        end(bench, producer, commit=False)
        bench.fill(later_batches)
        bench.log.roll()
    expected = entries(bench.log)
    bench.log.close()
    delete(bench, deleted)
    log = bench.open(clean=True)
    assert entries(log) == expected
    assert [segment for segment in log.segments[:-1] if not bench.disk.exists(segment.offset_index.path)] == []
