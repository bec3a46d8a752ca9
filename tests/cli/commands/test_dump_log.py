"""Tests the output of `blumfeld dump-log` for each file type, and its detection of corruption."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from blumfeld.cli.commands.dump_log import command
from blumfeld.env.disk import RealDisk
from blumfeld.protocol.messages.control_records import SnapshotFooterRecord, SnapshotHeaderRecord
from blumfeld.protocol.messages.coordinator_log import encode_key, encode_value
from blumfeld.protocol.messages.metadata_log import TopicRecord, encode_metadata_record
from blumfeld.protocol.messages.offsets_log import OffsetCommitKey, OffsetCommitValue
from blumfeld.protocol.records import ControlType, Header, Record, build_batch, control_batch
from blumfeld.storage.directories import checkpoint
from blumfeld.storage.log import extent
from blumfeld.storage.producer_state.snapshots import decode, encode
from tests.storage.builders import batch
from tests.storage.history import History


def dump_log(*arguments: str | Path) -> Result:
    return CliRunner().invoke(command, [str(argument) for argument in arguments])


def dump_lines(*arguments: str | Path) -> list[str]:
    result = dump_log(*arguments)
    assert result.exit_code == 0, result.output
    return result.output.splitlines()


def items(*arguments: str | Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in dump_lines(*arguments, "--json")]


@pytest.fixture
def log(tmp_path: Path) -> Path:
    """A partition directory with several segments, tombstones, codecs, and a committed and an aborted transaction."""
    history = History(disk=RealDisk(), directory=str(tmp_path / "topic-0"), index_interval_bytes=300)
    history.write((b"a", b"1"), (b"b", None), codec=1)
    history.put("c", "3", producer_id=7)
    history.put("t", "committed", producer_id=11, transactional=True)
    history.end(11, commit=True)
    history.put("t", "aborted", producer_id=12, transactional=True)
    history.end(12, commit=False)
    for number in range(60):
        history.put(f"k{number}", "v" * 40, producer_id=7)
    history.log.assign_epoch(1, 0)
    history.log.close()
    return tmp_path / "topic-0"


def data_file(log: Path) -> Path:
    return log / "00000000000000000000.log"


def test_each_batch_is_printed_on_one_line(log: Path) -> None:
    lines = dump_lines(data_file(log))
    assert lines[0] == f"== {data_file(log)}"
    assert lines[1] == (
        "offsets 0…1  2 records  98 bytes at 0  CreateTime 2023-11-14T22:13:20.001+00:00  epoch 1  gzip"
    )
    assert lines[2].endswith("epoch 1  none  producer 7/0 from 0")
    assert lines[3].endswith("producer 11/0 from 0  transactional")
    assert lines[4].endswith("producer 11/0 from -1  transactional  control")


def test_records_option_prints_keys_values_and_markers(log: Path) -> None:
    lines = dump_lines(data_file(log), "--records")
    assert lines[2:4] == [
        "  0  2023-11-14T22:13:20.000+00:00  key 'a'  value '1'",
        "  1  2023-11-14T22:13:20.001+00:00  key 'b'  value null",
    ]
    assert "COMMIT EndTxnMarker(coordinator_epoch=0)" in lines[9]
    assert lines[13].endswith("ABORT EndTxnMarker(coordinator_epoch=0)")


@pytest.mark.parametrize(
    ("how", "key", "value"),
    [("text", "'k'", "'{\"a\": 1}'"), ("json", "6b", '{"a": 1}'), ("hex", "6b", "7b2261223a20317d")],
)
def test_values_are_printed_as_text_json_or_hex(tmp_path: Path, how: str, key: str, value: str) -> None:
    path = tmp_path / "00000000000000000000.log"
    path.write_bytes(build_batch([Record(0, 0, b"k", b'{"a": 1}', (Header("h", b"\xff"),))]))
    line = dump_lines(path, "--records", "--values", how)[2]
    assert f"key {key}  value {value}" in line
    assert "header h=" in line


def test_json_output_contains_batch_and_record_fields(log: Path) -> None:
    batch, first, second = items(data_file(log), "--records")[:3]
    assert (batch["kind"], batch["codec"], batch["valid"], batch["base_offset"]) == ("batch", "gzip", True, 0)
    assert (first["key"], first["value"], second["value"]) == ("a", "1", None)
    assert first["file"] == str(data_file(log))


def test_indexes_snapshots_and_epoch_checkpoint_are_printed(log: Path) -> None:
    entries = items(log / "00000000000000000000.index")
    positions = {item["position"]: item["last_offset"] for item in items(data_file(log))}
    assert entries
    assert all(positions[entry["position"]] == entry["offset"] for entry in entries)
    assert dump_lines(log / "00000000000000000000.timeindex")[1].startswith("time entry  timestamp 17000000000")
    assert dump_lines(log / "00000000000000000000.txnindex")[1:] == [
        "aborted  producer id 12  first offset 5  last offset 6  last stable offset 7"
    ]
    snapshot = max(log.glob("*.snapshot"))
    assert {item["producer_id"] for item in items(snapshot)} == {7, 11, 12}
    names = "producer_id epoch last_sequence last_offset offset_delta timestamp coordinator_epoch txn_first_offset"
    assert [tuple(item[name] for name in names.split()) for item in items(snapshot)] == [
        producer.as_tuple() for producer in decode(snapshot.read_bytes())
    ]
    assert dump_lines(log / "leader-epoch-checkpoint")[1:] == ["epoch 1  start offset 0"]


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize("options", [[], ["--verify"]])
@pytest.mark.parametrize("start_offset", [0, 1])
def test_pattern_may_match_every_file_of_a_partition(log: Path, start_offset: int, options: list[str]) -> None:
    (log / extent.FILE_NAME).write_bytes(extent.encode(extent.Extent(start_offset, 0, 0, ())))
    result = dump_log(*options, *log.iterdir())
    assert result.exit_code == 0, result.output


@pytest.mark.parametrize("options", [[], ["--json"]])
def test_directory_is_printed_without_its_extent_checkpoint(log: Path, options: list[str]) -> None:
    (log / extent.FILE_NAME).write_bytes(extent.encode(extent.Extent(1, 0, 0, ())))
    result = dump_log(*options, log)
    assert result.exit_code == 0, result.output
    assert extent.FILE_NAME not in result.output


def test_checkpoint_and_metadata_files_are_printed(tmp_path: Path) -> None:
    (tmp_path / checkpoint.RECOVERY_POINTS).write_bytes(checkpoint.encode_offsets({("orders", 2): 17}))
    (tmp_path / checkpoint.CLEAN_SHUTDOWN).write_bytes(checkpoint.encode_clean_shutdown(5))
    (tmp_path / checkpoint.META_PROPERTIES).write_bytes(checkpoint.encode_properties({"node.id": "1"}))
    (tmp_path / checkpoint.PARTITION_METADATA).write_bytes(checkpoint.encode_partition_metadata(bytes(15) + b"\x7f"))
    (tmp_path / "something else").write_bytes(b"x")
    lines = "\n".join(dump_lines(tmp_path))
    assert "orders-2  17" in lines
    assert "clean shutdown  broker epoch 5" in lines
    assert "node.id=1" in lines
    assert "\ntopic id AAAAAAAAAAAAAAAAAAAAfw" in lines
    assert "something else" not in lines


@pytest.mark.parametrize(
    ("name", "content", "said"),
    [
        (
            "server.log",
            b"2024-01-02 INFO started\n",
            "is a text file, not a log segment: it starts with '2024-01-02 INFO started'",
        ),
        (f"{0:020}.log", b"2024-01-02 INFO started\n", "is a text file, not a log segment"),
        (f"{0:020}.log", b"\x1f\x8b\x08" + bytes(80), "is compressed with gzip: decompress it first"),
        ("orders.log.gz", b"\x1f\x8b\x08" + bytes(80), "is compressed with gzip: decompress it first"),
        (
            "photo.jpg",
            b"\xff\xd8\xff\xe0" + bytes(80),
            "is not a log segment: it does not start with a record batch\nLog segments are files such as",
        ),
        ("nothing", b"", "is not a log segment"),
    ],
)
def test_non_log_file_is_rejected_with_its_detected_type(tmp_path: Path, name: str, content: bytes, said: str) -> None:
    (tmp_path / name).write_bytes(content)
    result = dump_log(tmp_path / name)
    assert result.exit_code == 1
    assert result.output.startswith(f"Error: {tmp_path / name} {said}")
    assert dump_log(tmp_path / name, "--verify").exit_code == 1


def test_unreadable_file_is_named_in_the_error() -> None:
    reader, writer = os.pipe()
    try:
        result = dump_log(f"/dev/fd/{reader}")
    finally:
        os.close(reader)
        os.close(writer)
    assert (result.exit_code, result.output) == (1, f"Error: /dev/fd/{reader}: Illegal seek\n")


def test_directory_without_logs_suggests_its_subdirectories(log: Path) -> None:
    (log.parent / "notes.txt").write_text("nothing")
    result = dump_log(log.parent)
    assert result.exit_code == 1
    assert result.output == f"Error: No log files found in {log.parent}. Its subdirectories include topic-0\n"


def test_copied_segment_may_have_any_name(log: Path, tmp_path: Path) -> None:
    copy = tmp_path / "backup.log"
    copy.write_bytes(data_file(log).read_bytes())
    assert dump_lines(copy, "--records")[1:] == dump_lines(data_file(log), "--records")[1:]
    assert dump_lines(copy, "--verify") == ["No problems found."]
    copy.write_bytes(copy.read_bytes()[:-1] + b"X")
    result = dump_log(copy, "--verify")
    assert result.exit_code == 1
    assert "CRC mismatch" in result.output


def test_metadata_and_offset_records_are_decoded(tmp_path: Path) -> None:
    metadata = tmp_path / "__cluster_metadata-0" / "00000000000000000000.log"
    metadata.parent.mkdir()
    topic = TopicRecord(name="orders", topic_id=bytes(16))
    metadata.write_bytes(build_batch([Record(0, 0, None, encode_metadata_record(topic, 0))]))
    assert "v0 TopicRecord(name='orders'" in dump_lines(metadata, "--records")[2]
    offsets = tmp_path / "__consumer_offsets-3" / "00000000000000000000.log"
    offsets.parent.mkdir()
    key = OffsetCommitKey(group="g", topic="orders", partition=2)
    value = OffsetCommitValue(offset=42, metadata="", commit_timestamp=0)
    records = [Record(0, 0, encode_key(key), encode_value(value, 3)), Record(1, 0, encode_key(key), None)]
    offsets.write_bytes(build_batch(records))
    lines = dump_lines(offsets, "--records")
    assert "OffsetCommitKey(group='g', topic='orders', partition=2) → OffsetCommitValue(offset=42" in lines[2]
    assert lines[3].endswith("→ tombstone")


def test_verify_accepts_an_intact_directory(log: Path) -> None:
    assert dump_lines(log, "--verify") == ["No problems found."]
    assert dump_lines(log.parent, "--verify") == ["No problems found."]
    assert dump_lines(data_file(log), "--verify") == ["No problems found."]


def test_verify_ignores_cleaned_and_deleted_files(log: Path) -> None:
    half = data_file(log).read_bytes()[:-9]
    for suffix in (".cleaned", ".deleted"):
        (log / f"{0:020}.log{suffix}").write_bytes(half)
        (log / f"{0:020}.index{suffix}").write_bytes(b"123")
    assert dump_lines(log, "--verify") == ["No problems found."]


def test_verify_does_not_require_epochs_below_the_log_start_offset(tmp_path: Path) -> None:
    history = History(disk=RealDisk(), directory=str(tmp_path / "topic-0"))
    for epoch in (1, 2, 3):
        history.log.assign_epoch(epoch, history.log.log_end_offset)
        history.log.append_as_leader(batch(), epoch, now_ms=history.clock.time_ms())
    history.log.update_high_watermark(3)
    history.log.advance_log_start_offset(2)
    history.log.close()
    assert dump_lines(tmp_path / "topic-0", "--verify") == ["No problems found."]


@pytest.mark.slow
def test_verify_accepts_a_compacted_log(tmp_path: Path) -> None:
    history = History(disk=RealDisk(), directory=str(tmp_path / "topic-0"), index_interval_bytes=300)
    for number in range(100):
        history.put(f"k{number % 7}", "v" * 30, producer_id=number % 3)
    for value in ("first", "last"):  # compaction retains the last of these batches as an empty batch
        history.put("a", value, producer_id=11, transactional=True)
    history.end(11, commit=False)
    history.roll()
    history.compact()
    history.log.close()
    history.log.log_dir.delete_due_files(1 << 60)
    assert dump_lines(tmp_path, "--verify") == ["No problems found."]


def overwrite(path: Path, position: int, data: bytes) -> None:
    content = bytearray(path.read_bytes())
    content[position : position + len(data)] = data
    path.write_bytes(content)


@pytest.mark.quick_sample(one_in=7)
@pytest.mark.parametrize(
    ("name", "position", "data", "what"),
    [
        ("00000000000000000000.log", 70, b"X", "batch 0 at byte 0: CRC mismatch"),
        ("00000000000000000000.log", 8, b"\x7f", "extends past the end of the file"),
        ("00000000000000000000.log", 16, b"\x01", "invalid batch header (length 98, magic 1)"),
        ("00000000000000000000.log", 98, bytes(8), "the base offset must be at least 2"),
        ("00000000000000000000.index", 7, b"\x01", "no batch that ends at"),
        ("00000000000000000000.timeindex", 7, b"\xff", "largest timestamp"),
        ("00000000000000000000.txnindex", 9, b"\x63", "producer 12: offsets 5 to 6 were aborted, but are not listed"),
        ("00000000000000000000.txnindex", 25, b"\x05", "producer 12: no marker at 5 aborts offsets 5 to 5"),
        ("00000000000000000000.txnindex", 1, b"\x02", "has an entry of version 2; expected version 0"),
        ("00000000000000000000.txnindex", 34, b"\x00", "has 35 bytes, which is not a multiple of the entry size 34"),
        ("00000000000000000000.index", 40, bytes(3) + b"\x01", "not a multiple of the entry size 8"),
        ("leader-epoch-checkpoint", 0, b"9", "invalid leader epoch checkpoint"),
        ("leader-epoch-checkpoint", 4, b"7", "is not listed"),
    ],
)
def test_verify_detects_corrupt_segments_and_indexes(
    log: Path, name: str, position: int, data: bytes, what: str
) -> None:
    overwrite(log / name, position, data)
    result = dump_log(log, "--verify")
    assert result.exit_code == 1
    assert what in result.output
    assert str(log / name) in result.output
    problems = [json.loads(line) for line in dump_log(log, "--verify", "--json").output.splitlines()]
    assert any(problem["path"] == str(log / name) and what in problem["what"] for problem in problems)


@pytest.mark.slow
def test_verify_detects_corrupt_and_inconsistent_producer_snapshots(log: Path) -> None:
    snapshots = sorted(log.glob("*.snapshot"))
    overwrite(snapshots[0], 20, b"\xff")
    assert "the CRC does not match" in dump_log(log, "--verify").output
    snapshots[0].write_bytes(snapshots[-1].read_bytes())
    assert "producer 7 has last offset" in dump_log(log, "--verify").output
    snapshots[0].write_bytes(encode([]))
    assert dump_log(log, "--verify").exit_code == 0, "a snapshot may omit expired producers"
    inconsistent = decode(snapshots[-1].read_bytes())[0]
    inconsistent.batches[-1].last_sequence += 1
    snapshots[-1].write_bytes(encode([inconsistent]))
    assert "producer 7 wrote sequence" in dump_log(log, "--verify").output


def test_verify_detects_overlapping_segments(log: Path) -> None:
    second = sorted(log.glob("*.log"))[1]
    second.rename(log / "00000000000000000003.log")
    assert "the segment starts below offset" in dump_log(log, "--verify").output


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(
    ("name", "what"),
    [
        (checkpoint.RECOVERY_POINTS, "was flushed"),
        (checkpoint.LOG_START_OFFSETS, "was deleted"),
        (checkpoint.CLEANER_OFFSETS, "was compacted"),
    ],
)
def test_verify_detects_checkpoints_beyond_the_log_end(log: Path, name: str, what: str) -> None:
    end = items(max(log.glob("*.log")))[-1]["last_offset"] + 1
    path = log.parent / name
    path.write_bytes(checkpoint.encode_offsets({("topic", 0): end, ("gone", 1): 99}))
    assert dump_lines(log.parent, "--verify") == ["No problems found."]
    path.write_bytes(checkpoint.encode_offsets({("topic", 0): end + 1}))
    result = dump_log(log.parent, "--verify")
    assert result.exit_code == 1
    assert f"{path}: topic-0 {what} up to {end + 1}, but ends at {end}" in result.output


def test_verify_detects_a_missing_segment_unless_the_log_is_compacted(log: Path) -> None:
    _, second, third = sorted(log.glob("*.log"))[:3]
    second.unlink()
    result = dump_log(log.parent, "--verify")
    assert result.exit_code == 1
    missing = (
        f"offsets {int(second.stem)} to {int(third.stem) - 1} are missing before this segment; a segment file "
        "may have been deleted"
    )
    assert result.output.splitlines()[0] == f"{third}: {missing}"
    (log.parent / checkpoint.CLEANER_OFFSETS).write_bytes(checkpoint.encode_offsets({("topic", 0): int(third.stem)}))
    assert dump_lines(log.parent, "--verify") == ["No problems found."]


def metadata_snapshot(directory: Path) -> Path:
    """Write a metadata snapshot in the controller's format and return its path."""
    name = "00000000000000000007-0000000002.checkpoint"
    topic = TopicRecord(name="orders", topic_id=bytes(16))
    parts = [
        control_batch(
            [(ControlType.SNAPSHOT_HEADER, SnapshotHeaderRecord(version=0, last_contained_log_timestamp=0).encode(0))],
            base_offset=0,
            timestamp=0,
            leader_epoch=2,
        ),
        build_batch([Record(1, 0, None, encode_metadata_record(topic, 0))], base_offset=1, leader_epoch=2),
        control_batch(
            [(ControlType.SNAPSHOT_FOOTER, SnapshotFooterRecord(version=0).encode(0))],
            base_offset=2,
            timestamp=0,
            leader_epoch=2,
        ),
    ]
    path = directory / "__cluster_metadata-0" / name
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(b"".join(parts))
    return path


def test_metadata_snapshot_is_printed_and_verified(tmp_path: Path) -> None:
    path = metadata_snapshot(tmp_path)
    lines = dump_lines(path, "--records")
    assert "SNAPSHOT_HEADER" in lines[2]
    assert "v0 TopicRecord(name='orders'" in lines[4]
    assert "SNAPSHOT_FOOTER" in lines[6]
    assert dump_lines(tmp_path, "--verify") == ["No problems found."]
    whole = path.read_bytes()
    size = int.from_bytes(whole[8:12], "big") + 12
    for damaged, expected in (
        (whole[: size + 70] + b"X" + whole[size + 71 :], f"batch 1 at byte {size}: CRC mismatch"),
        (whole[:-1], "extends past the end of the file"),
        (whole[:size], "the snapshot does not end with a footer record"),
        (whole[size:], "the snapshot does not start with a header record"),
        (b"", "the snapshot does not start with a header record"),
    ):
        path.write_bytes(damaged)
        for given in (path, tmp_path):
            result = dump_log(given, "--verify")
            assert result.exit_code == 1, expected
            assert expected in result.output
    path.rename(f"{path}.part")
    warning, verdict = dump_lines(tmp_path, "--verify")
    assert "no records to verify" in warning
    assert verdict == "No problems found.", "an unfinished snapshot must be ignored"


@pytest.mark.parametrize(
    ("name", "good", "damaged", "what"),
    [
        (checkpoint.RECOVERY_POINTS, b"0\n1\nt 0 1\n", b"0\n2\nt 0 1\n", "checkpoint"),
        (checkpoint.LOG_START_OFFSETS, b"0\n0\n", b"1\n0\n", "unsupported version 1 (expected 0)"),
        (checkpoint.HIGH_WATERMARKS, b"0\n1\nt 0 1\n", b"0\n1\nt 0 x\n", "checkpoint"),
        (checkpoint.CLEANER_OFFSETS, b"0\n1\nt 0 1\n", b"\xff\xfe", "checkpoint"),
        (checkpoint.PARTITION_METADATA, b"version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAfw", b"version: 0\n", "topic_id"),
        (checkpoint.CLEAN_SHUTDOWN, b'{"version":0,"brokerEpoch":4}', b'{"version":0,"brok', "is not valid JSON"),
        (checkpoint.META_PROPERTIES, b"version=1\nnode.id=1\n", b"\0\0\0\0", "node.id '' is not a valid node ID"),
        (checkpoint.META_PROPERTIES, b"node.id=1\n", b"node.id=1\ndirectory.id=nothing\n", "is not a valid UUID"),
        ("quorum-state", b'{"leaderEpoch":3,"data_version":1}', b'{"leaderEpoch":3,"da', "is not valid JSON"),
    ],
)
def test_verify_detects_corrupt_checkpoint_and_metadata_files(
    tmp_path: Path, name: str, good: bytes, damaged: bytes, what: str
) -> None:
    path = tmp_path / name
    path.write_bytes(good)
    assert dump_lines(path, "--verify") == ["No problems found."]
    path.write_bytes(damaged)
    for given in (path, tmp_path):
        result = dump_log(given, "--verify")
        assert result.exit_code == 1, result.output
        assert result.output.startswith(f"{path}: ")
        assert what in result.output


def test_dump_reports_the_position_of_corruption(log: Path) -> None:
    overwrite(data_file(log), 16, b"\x01")
    assert dump_lines(data_file(log))[1] == "DAMAGED at byte 0: invalid batch header (length 98, magic 1)"
    result = dump_log(log / "leader-epoch-checkpoint")
    assert result.exit_code == 0
    overwrite(log / "leader-epoch-checkpoint", 0, b"9")
    result = dump_log(log / "leader-epoch-checkpoint")
    assert result.exit_code == 1
    assert "invalid leader epoch checkpoint" in result.output


@pytest.mark.parametrize("suffix", [".gz", ".deleted", ".cleaned"])
def test_verify_warns_of_each_directory_without_a_readable_segment(log: Path, tmp_path: Path, suffix: str) -> None:
    backup = tmp_path / "backup"
    backup.mkdir()
    Path(f"{data_file(backup)}{suffix}").write_bytes(b"never read")
    warning, _ = dump_lines(log, backup, "--verify")
    assert warning.startswith(f"Warning: not exercised: {backup} has no records")


def test_verify_warns_of_an_index_only_without_a_segment(log: Path) -> None:
    assert "not exercised" in dump_lines(data_file(log).with_suffix(".index"), "--verify")[0]
    assert dump_lines(*log.iterdir(), "--verify") == ["No problems found."]


def test_verify_warns_of_an_empty_partition_only_if_it_read_no_other(log: Path) -> None:
    empty = log.with_name("topic-1")
    empty.mkdir()
    data_file(empty).touch()
    (empty / "leader-epoch-checkpoint").write_text("0\n0\n")
    assert "not exercised" in dump_lines(empty, "--verify")[0]
    assert "not exercised" in dump_lines(*empty.iterdir(), "--verify")[0]
    assert dump_lines(log, empty, "--verify") == ["No problems found."]


@pytest.mark.parametrize(("name", "warns"), [("copy.log", False), ("bootstrap.checkpoint", True)])
def test_verify_counts_a_renamed_segment_in_a_directory(log: Path, tmp_path: Path, name: str, warns: bool) -> None:
    backup = tmp_path / "backup"
    backup.mkdir()
    (backup / name).write_bytes(data_file(log).read_bytes())
    assert ("not exercised" in dump_lines(backup, "--verify")[0]) == warns
