"""The `AvroSchema` class, which parses an Avro schema and checks its compatibility with another."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import Any, Self

from blumfeld.schemas import json_text
from blumfeld.schemas.avro.comments import without_comments
from blumfeld.schemas.avro.compatibility import compare
from blumfeld.schemas.avro.parser import Parser
from blumfeld.schemas.avro.printer import Printer
from blumfeld.schemas.errors import in_reference
from blumfeld.schemas.schema import Schema


class AvroSchema(Schema):
    """An Avro schema.

    With `lenient`, invalid defaults and invalid characters in names are accepted. References are registered already, so
    they are always parsed in that way.
    """

    schema_type = "AVRO"

    def __init__(
        self, text: str, references: Mapping[str, str], *, normalize: bool = False, lenient: bool = False
    ) -> None:
        parser = Parser()
        for name, reference in references.items():
            with in_reference(name):
                parser.parse(json_text.load(without_comments(reference)), lenient=True)
        self.root = parser.parse(json_text.load(without_comments(text)), lenient=lenient)
        """The top-level type. Callers must not modify it."""
        self.text = json_text.dump(Printer(parser.defined.values(), normalize=normalize).print(self.root))
        if parser.forward_references:  # their definitions have moved, so the text may now exceed the nesting limit
            json_text.load(self.text)

    @property
    def full_name(self) -> str:
        """The full name of the top-level type, or an empty string if that type has no name."""
        return self.root.full_name

    @cached_property
    def definition(self) -> Any:
        """The schema as a JSON value, with the types from its references inlined and without invalid defaults.

        Raises `InvalidSchemaError` if the result is nested too deeply.
        """
        return Printer(has_invalid_defaults=False).print(self.root)

    def render(self, format_name: str | None = None) -> str:
        return json_text.dump(Printer().print(self.root)) if format_name == "resolved" else self.text

    def identities(self) -> list[str]:
        exact = json_text.dump(Printer(normalize=True).print(self.root))
        # Java's library reads each number with a fraction as a double, so its serializer sends the rounded value.
        return [exact, json.dumps(json.loads(exact), separators=(",", ":"), ensure_ascii=False)]

    def _compare(self, writer: Self) -> Iterable[str]:
        return compare(self.root, writer.root)
