"""Find the inputs that each effect belongs to, from an ID that both contain. This module does no I/O.

For each place, the ID is the input field that distinguishes the most effects. An ID that several inputs share, such as
a customer, makes all of them the owner of an effect.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from blumfeld.checks.crash.verdict.content import Content, number, phrases

MANY_IDS: Final = 3
"""The number of matching values from which even short ones are taken for IDs rather than for a coincidence."""
_ANYWHERE: Final = ""

_Column = tuple[str, str]
"""An input topic and the path of a field."""


class Owner(NamedTuple):
    """The inputs that have one ID, as indexes into the list of inputs."""

    id: str
    inputs: tuple[int, ...]


class Ownership:
    """The rules that link effects to inputs, learned from the effects of one clean run."""

    def __init__(self, inputs: Sequence[Content], effects: Sequence[Content]) -> None:
        self._inputs = inputs
        found: dict[str, dict[_Column, list[int]]] = defaultdict(lambda: defaultdict(list))
        for index, content in enumerate(inputs):
            for path, value in content.fields.items():
                if value not in ("", "null", "true", "false"):
                    found[value.lower()][content.place, path].append(index)
        self._owners = {
            text: {column: Owner(text, tuple(indexes)) for column, indexes in columns.items()}
            for text, columns in found.items()
        }
        self._rules: dict[str, list[tuple[_Column, str]]] = defaultdict(list)
        """For each place, the input fields that are IDs, each with the path at which effects repeat it."""
        for place in dict.fromkeys(effect.place for effect in effects):
            rest = [effect for effect in effects if effect.place == place]
            while rule := self._best_rule(rest):
                self._rules[place].append(rule)
                rest = [effect for effect in rest if self.owner(effect) is None]
        self._columns = {column for rules in self._rules.values() for column, _ in rules}

    def owner(self, effect: Content) -> Owner | None:
        """Return the owner of an effect, or None if no rule applies."""
        for column, path in self._rules.get(effect.place, ()):
            if owners := [owner for found, owner in self._matches(effect, path) if found == column]:
                return max(owners, key=lambda owner: (len(owner.id), owner))
        return None

    def mentioned(self, effect: Content) -> set[int]:
        """Return the inputs whose IDs appear anywhere in an effect, such as a dead letter."""
        found: set[int] = set()
        for column, owner in self._matches(effect, _ANYWHERE):
            if column in self._columns and (_is_distinctive(owner.id) or _is_named(effect, column[1], owner.id)):
                found.update(owner.inputs)
        return found.union(own.inputs) if (own := self.owner(effect)) else found

    def _matches(self, effect: Content, path: str) -> Iterator[tuple[_Column, Owner]]:
        for phrase in effect.phrases if path == _ANYWHERE else phrases(effect.fields.get(path, "")):
            yield from self._owners.get(phrase, {}).items()

    def _best_rule(self, effects: Sequence[Content]) -> tuple[_Column, str] | None:
        matched: dict[tuple[_Column, str], dict[int, Owner]] = defaultdict(dict)
        for position, effect in enumerate(effects):
            for path in (*effect.fields, _ANYWHERE):
                for column, owner in sorted(self._matches(effect, path), key=lambda match: len(match[1].id)):
                    if path != _ANYWHERE or _is_distinctive(owner.id):
                        matched[column, path][position] = owner
        effect_values = [set(effect.fields.values()) for effect in effects]
        input_values = [set(content.fields.values()) for content in self._inputs]

        def is_credible(owners: set[Owner]) -> bool:
            is_rare = all(len(owner.inputs) <= max(len(self._inputs) // 2, 1) for owner in owners)
            return len(owners) >= MANY_IDS or (is_rare and all(_is_distinctive(owner.id) for owner in owners))

        def rank(rule: tuple[_Column, str]) -> tuple[object, ...]:
            (_, source), path = rule
            owners = set(matched[rule].values())
            # A row number can look like a numeric ID, but its row does not share other values with that input.
            shared = sum(len(effect_values[at] & input_values[o.inputs[-1]]) for at, o in matched[rule].items())
            is_text = any(number(owner.id) is None for owner in owners)
            is_same_name = source.rpartition(".")[2] == path.rpartition(".")[2]
            return len(owners), is_text, shared, is_same_name, path != _ANYWHERE, rule

        return max(
            (rule for rule, found in matched.items() if is_credible(set(found.values()))), key=rank, default=None
        )


def _is_named(effect: Content, path: str, text: str) -> bool:
    """Return whether a short ID appears under its own name or as the key, and not for example as an offset."""
    name = path.rpartition(".")[2].lower()
    is_field = any(
        value.lower() == text and (at == "key" or at.lower().endswith(name)) for at, value in effect.fields.items()
    )
    return is_field or re.search(rf"{re.escape(name)}\W{{1,8}}{re.escape(text)}\b", effect.text.lower()) is not None


def _is_distinctive(text: str) -> bool:
    return len(text) >= (2 if number(text) is None else 4)
