"""Find the inputs that each effect belongs to, from an ID that both contain.

For each place, the ID is the input field that distinguishes the most effects. An ID that several inputs share, such as
a customer, makes all of them the owner of an effect.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from blumfeld.checks.crash.verdict.content import Content, has_rows, number, phrases

MANY_IDS: Final = 3
"""The number of matching values from which even short ones are taken for IDs rather than for a coincidence."""
MAX_KNOWN_EFFECTS: Final = 50_000
_ANYWHERE: Final = ""
_INDEX: Final = re.compile(r"\.\d+(?=\.|$)")
_COUNTER: Final = re.compile(r"(?<!ac)count|processed|handled|offset|total|size", re.IGNORECASE)

Column = tuple[str, str]
"""An input topic and the path of a field."""


class Owner(NamedTuple):
    """The inputs that have one ID in a column."""

    id: str
    inputs: tuple[int, ...]
    column: Column

    @property
    def is_shared(self) -> bool:
        """Whether several inputs have the ID."""
        return len(self.inputs) > 1


class _Rule(NamedTuple):
    """An input field that is an ID, and the path at which effects repeat it. `*` stands for any index of an array."""

    column: Column
    path: str


class Ownership:
    """The rules that link effects to inputs, learned from the effects of one clean run."""

    def __init__(self, inputs: Sequence[Content], effects: Sequence[Content]) -> None:
        self._inputs = inputs
        self._known: dict[object, list[Owner]] = {}
        found: dict[tuple[str, Column], list[int]] = defaultdict(list)
        for index, content in enumerate(inputs):
            for path, value in content.fields.items():
                if value not in ("", "null", "true", "false"):
                    found[value.lower(), (content.place, path)].append(index)
        self._owners: dict[str, list[Owner]] = defaultdict(list)
        for (text, column), indexes in found.items():
            self._owners[text].append(Owner(text, tuple(indexes), column))
        self._rules: dict[str, list[_Rule]] = defaultdict(list)
        for place in dict.fromkeys(effect.place for effect in effects):
            rest = [effect for effect in effects if effect.place == place]
            while rule := self._best_rule(rest):
                self._rules[place].append(rule)
                rest = [effect for effect in rest if not self._find_owners(effect)]
        self._rule_columns = {rule.column for rules in self._rules.values() for rule in rules}
        self._shared_columns = {column for (_, column), indexes in found.items() if len(indexes) > 1}

    def owners(self, effect: Content) -> list[Owner]:
        """Return the owners that an effect names. The first is its own, and only a batch record has more."""
        if (key := (effect.place, effect.text, effect.data)) not in self._known:
            if len(self._known) >= MAX_KNOWN_EFFECTS:
                self._known.clear()
            self._known[key] = self._find_owners(effect)
        return list(self._known[key])

    def _find_owners(self, effect: Content) -> list[Owner]:
        for column, path in self._rules.get(effect.place, ()):
            if found := {owner for at, owner in self._matches(effect) if owner.column == column and at == path}:
                named = {o for _, o in self._matches(effect) if o.column == column and _is_distinctive_text(o.id)}
                ordered = sorted(found | named, key=lambda o: (o in found, len(o.id), o), reverse=True)
                parts = {phrase for owner in ordered for phrase in phrases(owner.id) - {owner.id}}
                return [owner for owner in ordered if owner.id not in parts]  # o-1-2 does not name o-1
        return []

    def mentioned(self, effect: Content) -> set[int]:
        """Return the inputs that an effect such as a dead letter mentions anywhere, by its most specific IDs."""
        found = self.owners(effect)
        for phrase in effect.phrases:
            for owner in self._owners.get(phrase, ()):
                if owner.column in self._rule_columns:
                    is_clear = _is_distinctive(owner.id)
                elif owner.column not in self._shared_columns:
                    is_clear = _is_distinctive_text(owner.id)
                else:
                    continue
                if is_clear or _is_named(effect, owner):
                    found.append(owner)
        single = {owner.inputs[0] for owner in found if not owner.is_shared}
        return single.union(*(owner.inputs for owner in found if single.isdisjoint(owner.inputs)))

    def possibly_mentioned(self, effect: Content) -> set[int]:
        """Return the inputs whose IDs appear in an effect, although a short one could also be an offset or a count."""
        owners = (owner for phrase in effect.phrases for owner in self._owners.get(phrase, ()))
        return {index for owner in owners if owner.column in self._rule_columns for index in owner.inputs}

    def _matches(self, effect: Content) -> Iterator[tuple[str, Owner]]:
        """Yield each owner whose ID an effect contains, with the path."""
        has_arrays = "[" in effect.text and effect.text.endswith(("]", "}"))  # the words of a line are numbered too
        for path, value in effect.fields.items():
            for phrase in phrases(value):
                for owner in self._owners.get(phrase, ()):
                    yield _INDEX.sub(".*", path) if has_arrays else path, owner
        for phrase in effect.phrases & self._owners.keys():
            if _is_distinctive(phrase):
                yield from ((_ANYWHERE, owner) for owner in self._owners[phrase])

    def _best_rule(self, effects: Sequence[Content]) -> _Rule | None:
        matched: dict[_Rule, dict[int, set[Owner]]] = defaultdict(lambda: defaultdict(set))
        for position, effect in enumerate(effects):
            for path, owner in self._matches(effect):
                matched[_Rule(owner.column, path)][position].add(owner)
        credible = [rule for rule, found in matched.items() if self._is_credible(rule, set().union(*found.values()))]
        return max(credible, key=lambda rule: self._rank(rule, matched[rule], effects), default=None)

    def _is_credible(self, rule: _Rule, owners: set[Owner]) -> bool:
        is_counter = _COUNTER.search(_name(rule.path)) and _name(rule.path) != _name(rule.column[1])
        if is_counter and all(number(owner.id) is not None for owner in owners):
            return False
        is_rare = all(len(owner.inputs) < max(len(self._inputs), 2) for owner in owners)
        if len(owners) == 1:  # a constant of the service can equal a common value
            is_rare = all(len(owner.inputs) <= max(len(self._inputs) // 2, 1) for owner in owners)
        return len(owners) >= MANY_IDS or (is_rare and all(_is_distinctive(owner.id) for owner in owners))

    def _rank(self, rule: _Rule, found: Mapping[int, set[Owner]], effects: Sequence[Content]) -> tuple[object, ...]:
        owners = set().union(*found.values())
        is_text = any(number(owner.id) is None for owner in owners)
        # A total can equal the amount of an input now and then, but not in every effect of its form.
        forms = {frozenset(effects[position].fields) for position in found}
        is_sure = is_text or len(found) == sum(frozenset(effect.fields) in forms for effect in effects)
        # A row that holds a customer and the customer's last order belongs to the customer.
        input_count = sum(content.place == rule.column[0] for content in self._inputs)
        covers_all = has_rows(effects[0].place) and sum(len(owner.inputs) for owner in owners) == input_count
        # A row number can look like a numeric ID, but its row does not share other values with that input.
        shared = sum(
            len({*effects[position].fields.values()} & {*self._inputs[max(named).inputs[-1]].fields.values()})
            for position, named in found.items()
        )
        is_same_name = _name(rule.column[1]) == _name(rule.path)
        is_placed = rule.path != _ANYWHERE
        return (
            is_sure,
            is_text or is_placed,
            len(owners),
            covers_all,
            is_text,
            len(found),
            is_placed,
            shared,
            is_same_name,
            rule,
        )


def _name(path: str) -> str:
    return path.rpartition(".")[2].lower()


def _is_named(effect: Content, owner: Owner) -> bool:
    """Return whether a short ID appears under its own name or as the key, and not for example as an offset."""
    name = _name(owner.column[1])
    paths = [path.lower() for path, value in effect.fields.items() if value.lower() == owner.id]
    pattern = rf"{re.escape(name)}\W{{1,8}}{re.escape(owner.id)}\b"
    return any(path == "key" or path.endswith(name) for path in paths) or bool(re.search(pattern, effect.text.lower()))


def _is_distinctive(text: str) -> bool:
    return len(text) >= (2 if number(text) is None else 4)


def _is_distinctive_text(text: str) -> bool:
    return number(text) is None and _is_distinctive(text)
