"""The flags that say which parts of a log are not durable yet have one owner, `storage/log/flush.py`."""

import ast
from pathlib import Path

_STORAGE = Path(__file__).parents[2] / "blumfeld" / "storage"
_FLAGS = {"has_unsynced_truncation", "names_changed", "names_synced_to", "parent_changed", "unflushed", "unsealed"}


def test_only_the_flush_module_sets_the_durability_flags():
    writers = {
        path.name
        for path in _STORAGE.rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store) and node.attr in _FLAGS
    }
    assert writers == {"flush.py", "unified_log.py"}  # The constructor of `Log` initializes them.
