"""Only the listed functions of the storage and Raft I/O packages remove or truncate files, each for a stated cause.

Code that takes records out of a log for any other reason must use `Quarantine`.
"""

import ast
from pathlib import Path

import pytest

from blumfeld.storage.causes import DeletionCause as Cause
from blumfeld.storage.causes import StrayCause

PACKAGE = Path(__file__).parents[2] / "blumfeld"
GUARDED = ("storage", "cluster/raft/io")
METHODS = {"remove", "remove_tree", "truncate", "schedule_deletion", "unlink", "rmtree", "rmdir", "ftruncate"}
MARKS = {"DELETED", "deleted_name"}
"""The names with which a file is marked, so that the next start unlinks it."""
NOT_FILES = {
    *("snapshots", "retention", "pending_replacements", "cleaner", "copies", "_queue", "_manager", "_futures"),
    *("time_index", "offset_index", "txn_index", "storage", "self"),
}
"""The receivers whose `remove` or `truncate` is not a call to the disk. Their own code is checked where it is."""

ALLOWED = {
    "storage/cleaner/compaction.py": {"_rewrite": Cause.UNFINISHED_WRITE, "_discard": Cause.UNFINISHED_WRITE},
    "storage/directories/log_directory.py": {"delete_due_files": Cause.MARKED},
    "storage/directories/log_loader.py": {"_handle_other_entry": Cause.MARKED},
    "storage/directories/managed_log_directory.py": {"_consume_clean_shutdown": Cause.NO_RECORDS},
    "storage/directories/quarantine.py": {
        "take_files": Cause.NO_RECORDS,
        "take_segment": Cause.NO_RECORDS,
        **dict.fromkeys(("_write_copy", "_undo"), Cause.UNFINISHED_WRITE),
    },
    "storage/directories/strays.py": {"_delete": Cause.EXPIRED},
    "storage/log/append.py": {"roll_back": Cause.UNFINISHED_WRITE},
    "storage/log/extent.py": {"discard": Cause.NO_RECORDS},
    "storage/log/flush.py": {"_replace_file": Cause.NO_RECORDS},
    "storage/log/recovery.py": {
        "_finish_interrupted": Cause.MARKED,
        "_remove_orphaned_indexes": Cause.NO_RECORDS,
        "_truncate_at_damage": Cause.SAVED,
    },
    "storage/log/removal.py": {"_delete_later": Cause.LOG_START_OFFSET},
    "storage/log_manager.py": {"_dispose_directory": Cause.REMOVED_REPLICA},
    "storage/producer_state/snapshots.py": {"remove": Cause.NO_RECORDS},
    "storage/segment/index.py": dict.fromkeys(("write", "seal", "_truncate_bytes"), Cause.NO_RECORDS),
    "storage/segment/log_segment.py": {
        "create": Cause.NO_RECORDS,
        "rename": Cause.MARKED,
        "trim": Cause.NO_RECORDS,
        "truncate_to": Cause.SAVED,
    },
    "storage/segment/txn_index.py": dict.fromkeys(("append", "truncate", "reset"), Cause.NO_RECORDS),
    "cluster/raft/io/backups.py": {"back_up": Cause.UNFINISHED_WRITE, "clear": Cause.SAVED},
    "cluster/raft/io/checkpoint.py": {"write": Cause.UNFINISHED_WRITE, "scan_snapshots": Cause.UNFINISHED_WRITE},
    "cluster/raft/io/damaged_log.py": {"_remove_outdated_backups": Cause.EXPIRED},
    "cluster/raft/io/marker_files.py": {"overwrite": Cause.NO_RECORDS},
    "cluster/raft/io/storage.py": {
        "_load_vote_floor": Cause.NO_RECORDS,
        "_drop_log": Cause.SNAPSHOT,
        "remove_snapshots": Cause.SNAPSHOT,
        "write_snapshot_part": Cause.UNFINISHED_WRITE,
        "abandon_snapshot": Cause.UNFINISHED_WRITE,
    },
}


def is_removal(node):
    if isinstance(node, ast.Attribute) and node.attr in METHODS:
        return ast.unparse(node.value).rpartition(".")[2] not in NOT_FILES
    return isinstance(node, ast.Name) and node.id in MARKS and isinstance(node.ctx, ast.Load)


def removing_functions(source):
    functions = (
        node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    )
    return {function.name for function in functions if any(map(is_removal, ast.walk(function)))}


def test_only_listed_functions_remove_or_truncate_files():
    found = {
        (path.relative_to(PACKAGE).as_posix(), name)
        for package in GUARDED
        for path in (PACKAGE / package).rglob("*.py")
        for name in removing_functions(path.read_text(encoding="utf-8"))
    }
    listed = {(path, name) for path, names in ALLOWED.items() for name in names}
    assert sorted(found - listed) == [], "use Quarantine, or list the function with its cause"
    assert sorted(listed - found) == [], "these functions no longer remove files"


@pytest.mark.parametrize(
    "body",
    [
        "log.log_dir.disk.remove(path)",
        "self._disk.remove_tree(path)",
        "segment.data.use().truncate(0)",
        "segment.rename('', DELETED)",
        "executor.submit(disk.remove, path)",
    ],
)
def test_the_check_finds_a_removal(body):
    assert removing_functions(f"def clean():\n    {body}") == {"clean"}


def test_every_documented_cause_is_in_use():
    source = "".join(path.read_text(encoding="utf-8") for path in PACKAGE.rglob("*.py") if path.name != "causes.py")
    listed = {cause for names in ALLOWED.values() for cause in names.values()}
    assert [cause for cause in (*Cause, *StrayCause) if str(cause) not in source and cause not in listed] == []
