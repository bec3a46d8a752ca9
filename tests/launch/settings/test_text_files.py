"""Tests that user-written files are read the same in every common encoding."""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.launch.text_files import MAX_FILE_BYTES, read_text_file


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "latin-1"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
def test_encodings_and_line_endings_are_normalized(tmp_path: Path, encoding: str, line_end: str) -> None:
    path = tmp_path / "users.txt"
    path.write_bytes(f"sam:grün{line_end}ada:x{line_end}".encode(encoding))
    assert read_text_file(path) == "sam:grün\nada:x\n"


@pytest.mark.slow
def test_file_over_the_size_limit_is_rejected(tmp_path: Path) -> None:
    path = tmp_path / "large.txt"
    path.write_bytes(b"x" * MAX_FILE_BYTES)
    assert len(read_text_file(path)) == MAX_FILE_BYTES
    path.write_bytes(b"x" * (MAX_FILE_BYTES + 1))
    with pytest.raises(OSError, match="larger than 16 MiB"):
        read_text_file(path)
