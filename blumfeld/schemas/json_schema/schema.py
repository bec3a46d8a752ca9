"""The `JsonSchema` class, which parses a JSON schema and checks its compatibility with another."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Self

from blumfeld.schemas import json_text
from blumfeld.schemas.errors import in_reference
from blumfeld.schemas.json_schema.compatibility import compare
from blumfeld.schemas.json_schema.parser import parse_document
from blumfeld.schemas.schema import Schema


class JsonSchema(Schema):
    """A JSON schema."""

    schema_type = "JSON"

    def __init__(self, text: str, references: Mapping[str, str], *, normalize: bool = False) -> None:
        self.document: Any = json_text.load(text)
        """The schema's JSON value. Callers must not modify it."""
        self.references: dict[str, Any] = {}
        """The JSON values of the references, by name."""
        for name, reference in references.items():
            with in_reference(name):
                self.references[name] = json_text.load(reference)
        self._root = parse_document(self.document, self.references)
        self.text = json_text.dump(self.document, sort_keys=normalize)

    def _compare(self, writer: Self) -> Iterable[str]:
        return compare(self._root, writer._root)

    def _compare_leniently(self, writer: Self) -> Iterable[str]:
        return compare(self._root, writer._root, lenient=True)
