"""The interface that parsed schemas of all formats share."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable
from itertools import islice
from typing import ClassVar, Self

from blumfeld.schemas.limits import MAX_COMPARISON_STEPS, MAX_MESSAGES


class ComparisonLimitError(Exception):
    """A compatibility check exceeded a limit. The message names the limit."""


class Budget:
    """A limit on the number of steps that one schema compatibility check may take."""

    def __init__(self) -> None:
        self._steps = MAX_COMPARISON_STEPS

    def spend(self, steps: int = 1) -> None:
        """Count `steps` towards the compatibility check's limit, and raise `ComparisonLimitError` if it is exceeded."""
        self._steps -= steps
        if self._steps < 0:
            raise ComparisonLimitError(f"{MAX_COMPARISON_STEPS:,} steps")


class Schema(ABC):
    """A valid, immutable schema with its references resolved."""

    schema_type: ClassVar[str]
    """AVRO, JSON or PROTOBUF."""
    text: str
    """The canonical text, which is normalized if the schema was parsed with `normalize`."""

    def render(self, format_name: str | None = None) -> str:
        """Return the schema's text in the format that the REST API's `format` parameter requests.

        Protobuf has the format `serialized`, and Avro has `resolved`. Otherwise the canonical text is returned.
        """
        return self.text

    def identities(self) -> list[str]:
        """Return the texts by which a lookup finds this schema. The first is equal for all spellings of the schema."""
        return [self.text]

    def incompatibilities(self, writer: Schema, *, lenient: bool = False) -> list[str]:
        """Return the reasons why this schema cannot read data written with `writer`, or an empty list if it can.

        With `lenient`, the JSON Schema properties that only one of the schemas declares are ignored.
        """
        if not isinstance(writer, type(self)):
            return [f"The reader's schema type is {self.schema_type}, but the writer's is {writer.schema_type}."]
        try:
            reasons = self._compare_leniently(writer) if lenient else self._compare(writer)
            return list(dict.fromkeys(islice(reasons, MAX_MESSAGES)))
        except ComparisonLimitError as error:
            advice = "Simplify the schema, or set the subject's compatibility level to NONE."
            return [f"The compatibility check exceeded its limit of {error}. {advice}"]

    @abstractmethod
    def _compare(self, writer: Self) -> Iterable[str]:
        """Yield the incompatibilities with a writer's schema of the same format."""

    def _compare_leniently(self, writer: Self) -> Iterable[str]:
        return self._compare(writer)
