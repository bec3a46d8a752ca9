"""The `AvroSchema` class, which parses an Avro schema and checks its compatibility with another."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import Any, Self

from blumfeld.schemas import json_text
from blumfeld.schemas.avro.compatibility import compare
from blumfeld.schemas.avro.parser import Parser
from blumfeld.schemas.avro.printer import Printer
from blumfeld.schemas.errors import in_reference
from blumfeld.schemas.schema import Schema


class AvroSchema(Schema):
    """An Avro schema."""

    schema_type = "AVRO"

    def __init__(self, text: str, references: Mapping[str, str], *, normalize: bool = False) -> None:
        parser = Parser()
        for name, reference in references.items():
            with in_reference(name):
                parser.parse(json_text.load(reference))
        self._root = parser.parse(json_text.load(text))
        self.text = json_text.dump(Printer(parser.defined.values(), normalize=normalize).print(self._root))

    @property
    def full_name(self) -> str:
        """The full name of the top-level type, or an empty string if that type has no name."""
        return self._root.full_name

    @cached_property
    def definition(self) -> Any:
        """The schema as a JSON value, with the types from its references inlined.

        Raises `InvalidSchemaError` if the result is nested too deeply.
        """
        return Printer().print(self._root)

    def _compare(self, writer: Self) -> Iterable[str]:
        return compare(self._root, writer._root)
