"""Format schemas for display, and compare two of them line by line. This module does no I/O."""

from __future__ import annotations

import json
from difflib import SequenceMatcher
from typing import Final, NamedTuple

from blumfeld.schemas.registry_client import RegisteredSchema

CONTEXT_LINES: Final = 8
MAX_COMPARED_LINES: Final = 2000
"""The maximum number of lines that a diff compares one by one.

A larger changed region is shown as a single replacement.
"""


class DiffLine(NamedTuple):
    """One line of a diff. `kind` is "same", "added", "removed" or "skipped"."""

    kind: str
    text: str


def readable_text(schema: RegisteredSchema) -> str:
    """Return the text of a schema, with indentation if it is JSON."""
    if schema.schema_type == "PROTOBUF":
        return schema.text
    try:
        return json.dumps(json.loads(schema.text), indent=2, ensure_ascii=False)
    except (ValueError, RecursionError):
        return schema.text


def reference_lines(schema: RegisteredSchema) -> list[str]:
    """Return the references of a schema as `NAME=SUBJECT:VERSION` lines."""
    return [f"{item['name']}={item['subject']}:{item['version']}" for item in schema.references]


def diff(old: RegisteredSchema, new: RegisteredSchema) -> list[DiffLine]:
    """Compare the texts and the references of two schemas. Return an empty list if they are equal."""
    before, after = _lines(old), _lines(new)
    if before == after:
        return []
    head = _common_length(before, after)
    tail = _common_length(before[head:][::-1], after[head:][::-1])
    removed, added = before[head : len(before) - tail], after[head : len(after) - tail]
    if max(len(removed), len(added)) > MAX_COMPARED_LINES:  # matching takes quadratic time
        changes = [("replace", 0, len(removed), 0, len(added))]
    else:
        changes = list(SequenceMatcher(None, removed, added).get_opcodes())
    lines = _unchanged(before[:head])
    for tag, old_start, old_end, new_start, new_end in changes:
        if tag == "equal":
            lines += _unchanged(added[new_start:new_end])
        else:
            lines += [DiffLine("removed", text) for text in removed[old_start:old_end]]
            lines += [DiffLine("added", text) for text in added[new_start:new_end]]
    return lines + _unchanged(after[len(after) - tail :])


def _lines(schema: RegisteredSchema) -> list[str]:
    return [*(f"reference {line}" for line in reference_lines(schema)), *readable_text(schema).splitlines()]


def _common_length(first: list[str], second: list[str]) -> int:
    pairs = enumerate(zip(first, second, strict=False))
    return next((index for index, (one, other) in pairs if one != other), min(len(first), len(second)))


def _unchanged(texts: list[str]) -> list[DiffLine]:
    lines = [DiffLine("same", text) for text in texts]
    skipped = len(lines) - 2 * CONTEXT_LINES
    if skipped > CONTEXT_LINES:
        lines[CONTEXT_LINES:-CONTEXT_LINES] = [DiffLine("skipped", f"{skipped:,} unchanged lines")]
    return lines
