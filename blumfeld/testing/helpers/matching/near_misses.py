"""Relax the parts of an unwanted value that a service's record would hardly ever equal.

These are the fields that pydantic has generated, the spelling of JSON text, and masked secrets. A record that matches
only the relaxed pattern gives a note, never a verdict.

A predicate may count or collect its arguments, so a relaxed pattern has none.
"""

from __future__ import annotations

import copy
from contextlib import suppress
from dataclasses import replace
from typing import Any

from blumfeld.testing.helpers import models
from blumfeld.testing.helpers.matching.differences import compare, parse_json
from blumfeld.testing.helpers.matching.patterns import ANYTHING, Check, ModelDumps, OneOf, to_pattern


class Relaxation:
    """Relaxes patterns, and remembers what it has relaxed."""

    def __init__(self) -> None:
        self.changes = 0
        self.has_secret = False
        self._has_json_text = False
        self._generated: set[str] = set()

    def describe(self) -> str:
        """Return what was relaxed, each with its fix."""
        reasons = []
        if self._generated:
            fields = ", ".join(sorted(self._generated))
            reasons.append(f"what pydantic has generated for {fields} (pass the rest as a dict, with partial=True)")
        if self._has_json_text:
            reasons.append("the spelling of JSON text (pass the parsed data, or a predicate for text in a field)")
        if self.has_secret:
            reasons.append("a secret that the assertion compares in masked form (pass its get_secret_value())")
        return " or ".join(reasons)

    def relax(self, pattern: Any, source: Any = None) -> Any:
        """Return a relaxed copy of a pattern. Inside a model, `source` is the object that the pattern stands for."""
        source = pattern.source if isinstance(pattern, Check) else models.without_root(source)
        if models.is_secret(source):
            return self._with_revealed(pattern, source)
        if isinstance(pattern, Check) and not pattern.is_matcher and pattern.source is not None:
            return ANYTHING
        if isinstance(pattern, ModelDumps):
            return OneOf([self.relax(option, pattern.model) for option in pattern.options])
        if isinstance(pattern, Check) and pattern.parts and pattern.operator != "not":
            return replace(pattern, parts=list(map(self.relax, pattern.parts)))
        if isinstance(pattern, dict | list):
            return self._relax_items(pattern, source)
        return self._in_any_spelling(pattern) if isinstance(pattern, str | bytes) else pattern

    def _relax_items(self, pattern: Any, source: Any) -> Any:
        relaxed = copy.copy(pattern)
        children = {child.key: child for child in models.children(source, pattern)}
        for key in pattern if isinstance(pattern, dict) else range(len(pattern)):
            child = children.get(key, models.Child(key, None))
            if child.field and child.field.is_generated:
                self.changes += 1
                self.has_secret |= models.is_secret(child.value)
                self._generated.add(str(child.field))
                relaxed[key] = ANYTHING
            else:
                relaxed[key] = self.relax(pattern[key], child.value)
        return relaxed

    def _with_revealed(self, masked: Any, secret: Any) -> Check:
        self.changes += 1
        self.has_secret = True
        value = secret.get_secret_value()
        parts = [masked, to_pattern(value, "secret")]
        if isinstance(value, bytes):  # JSON has them as text
            parts.append(value.decode(errors="replace"))
        return Check(parts.__contains__, "a secret", is_matcher=True, operator="any", parts=parts)

    def _in_any_spelling(self, text: str | bytes) -> Any:
        if (document := _parse_structure(text)) is None:
            return text
        self.changes += 1
        self._has_json_text = True
        return Check(lambda actual: not compare(document, _parse_structure(actual), ""), "JSON text")


def _parse_structure(text: object) -> Any:
    """Return the object or array that JSON text spells, or None for anything else."""
    with suppress(ValueError, RecursionError):
        if isinstance(text, str | bytes) and isinstance(document := parse_json(text), dict | list):
            return document
    return None
