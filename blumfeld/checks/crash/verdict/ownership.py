"""Find the inputs that each effect belongs to, from an ID that both contain.

For each place, the ID is the input field that distinguishes the most effects. An ID that several inputs share, such as
a customer, makes all of them the owner of an effect. A foreign key counts as the ID of the row that it references, so
an item belongs to its order rather than to its product, which more inputs share.

`dependencies/tables.py` gives each row the rows that its foreign keys reference. This module and `references.py` then
apply these rules:

- `_rank`: A place's ID is the field or foreign key that tells the most inputs apart. Example: an item with `order_id`
  and `product_id` belongs to its order.
- `owners`: A foreign key gives a row the inputs of its parent, through at most 10 rows. Example: a parcel references an
  item of the order `o-7`, so it belongs to `o-7`.
- `_learn_place`: Rows that one ID does not cover get the next best. Example: a subtask without an `order_id` belongs to
  the order of its parent task.
- `_own_fields`: An ID belongs to every input that has it, at any index of an array. Example: the row of `sku-3` is
  shared by all orders that list it.
- `_rests_on_serial`: A column whose sequence the service uses is masked, and is the last choice among equally good IDs.
  Example: rows with the serial `id` 1 to 12 belong to the orders in their `number` column.
- `resolve`: A generated foreign key is compared by the row that it references. Example: `product_id` is 3 in one run
  and 5 in the next, and both read `the row of sku-3`.
- `_precedes_its_input`: A number in a record is no ID if it appears before the input that has it. Example: `{"n": 1}`
  is written when only order 2 has been fed.
- `_may_be_counter`: A number that counts in equal steps is no ID. Nor is a field with a name such as `count` or
  `offset`, unless the input's field has that name. Example: `{"n": 4}`, `{"n": 8}` and `{"n": 12}` do not belong to the
  orders 4, 8 and 12.
- `_embedded`: Binary data has no separators, so an ID in it may be at any position, and touch other bytes. Example: a
  record belongs to `o-7` although the random byte after that ID reads as `k`.
- `_may_be_noise`: A short ID in binary data counts only if most effects have one. Example: a random byte reads as `7`.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import lru_cache, partial
from typing import Final, NamedTuple

from blumfeld.checks.crash.verdict.content import (
    MAX_ANCESTORS,
    Content,
    has_rows,
    is_inside,
    number,
    phrases,
    with_ancestors,
)
from blumfeld.checks.crash.verdict.record import Snapshot

MANY_IDS: Final = 3
"""The number of matching values from which even short ones are taken for IDs rather than for a coincidence."""
MAX_KNOWN_EFFECTS: Final = 50_000
MIN_EMBEDDED_LENGTH: Final = 3
"""The length from which random bytes are unlikely to spell an ID."""
MIN_UNMISTAKABLE_LENGTH: Final = 8
"""The length from which an ID is unlikely to be a piece of another word, a number or a UUID."""
_MSGPACK_STRING: Final = 0xA0
_HEX_DIGITS: Final = re.compile(rb"[0-9a-f]+")
_HEX_TOKEN: Final = re.compile(rb"[0-9a-f-]{%d}" % MIN_UNMISTAKABLE_LENGTH)
_ANYWHERE: Final = ""
_INDEX: Final = re.compile(r"\.\d+(?=\.|$)")
_COUNTER: Final = re.compile(r"(?<!ac)count|processed|handled|offset|total|size", re.IGNORECASE)

Column = tuple[str, str]
"""An input topic and the path of a field. `*` stands for any index of an array."""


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
    """An input field that is an ID, and the path at which effects repeat it, or reference a row that has it."""

    column: Column
    path: str
    is_inherited: bool = False


class _Embedded(NamedTuple):
    """The IDs in binary data, and those that only seem to be there, as `o-10` does if a byte after `o-1` reads as 0."""

    ids: frozenset[str]
    misread: frozenset[str]


class Ownership:
    """The rules that link effects to inputs, learned from the effects of one clean run.

    Args:
        snapshots: The effects of the clean runs after a part of the inputs.
        unreadable: The places whose binary parts name no input.
    """

    def __init__(
        self,
        inputs: Sequence[Content],
        effects: Sequence[Content],
        snapshots: Sequence[Snapshot],
        unreadable: Collection[str] = (),
    ) -> None:
        self._inputs, self._snapshots, self._unreadable = inputs, snapshots, unreadable
        self._known: dict[object, list[Owner]] = {}
        found: dict[tuple[str, Column], set[int]] = defaultdict(set)
        for index, content in enumerate(inputs):
            for path, value in _own_fields(content):
                if value not in ("", "null", "true", "false"):
                    found[value.lower(), (content.place, path)].add(index)
        self._owners: dict[str, list[Owner]] = defaultdict(list)
        for (text, column), indexes in found.items():
            self._owners[text].append(Owner(text, tuple(sorted(indexes)), column))
        long_ids = [text.encode() for text in self._owners if len(text) >= MIN_EMBEDDED_LENGTH and text.isprintable()]
        self._find_embedded = lru_cache(MAX_KNOWN_EFFECTS)(partial(_find_embedded, long_ids))
        self._rules: dict[str, list[_Rule]] = {}
        self._learn(with_ancestors(effects))
        self._rule_columns = {rule.column for rules in self._rules.values() for rule in rules}
        self._shared_columns = {column for (_, column), indexes in found.items() if len(indexes) > 1}

    def owners(self, effect: Content, depth: int = MAX_ANCESTORS) -> list[Owner]:
        """Return the owners that an effect names or inherits. The first is its own, and only a batch has more."""
        for rule in self._rules.get(effect.place, ()):
            if found := self._apply(rule, effect, depth):
                return found
        return []

    def _apply(self, rule: _Rule, effect: Content, depth: int) -> list[Owner]:
        if not rule.is_inherited:
            return self._named(effect, rule)
        parents = (parent for paths, parent in effect.references if depth and ",".join(paths) == rule.path)
        return [owner for parent in parents for owner in self.owners(parent, depth - 1) if owner.column == rule.column]

    def _named(self, effect: Content, rule: _Rule) -> list[Owner]:
        if (key := (rule, effect.place, effect.text, effect.data)) not in self._known:
            if len(self._known) >= MAX_KNOWN_EFFECTS:
                self._known.clear()
            self._known[key] = self._find_named(effect, rule)
        return list(self._known[key])

    def _find_named(self, effect: Content, rule: _Rule) -> list[Owner]:
        matches = [(path, owner) for path, owner in self._matches(effect) if owner.column == rule.column]
        found = {owner for path, owner in matches if path == rule.path}
        if not found and is_inside(rule.path, effect.binary_parts):
            found = {owner for path, owner in matches if path == _ANYWHERE}
        if not found:
            return []
        named = {owner for _, owner in matches if _is_distinctive_text(owner.id)}
        ordered = sorted(found | named, key=lambda o: (o in found, len(o.id), o), reverse=True)
        if not named and is_inside(rule.path, effect.binary_parts) and len(ordered[-1].id) < MIN_EMBEDDED_LENGTH:
            return ordered[:1]  # a byte that reads as a digit makes no batch
        parts = {phrase for owner in ordered for phrase in phrases(owner.id) - {owner.id}}
        return [owner for owner in ordered if owner.id not in parts]  # o-1-2 does not name o-1

    def mentioned(self, effect: Content) -> set[int]:
        """Return the inputs that an effect such as a dead letter mentions anywhere, by its most specific IDs."""
        found = self.owners(effect)
        for phrase in effect.phrases | self._embedded(effect).ids:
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
        fields, embedded = list(_own_fields(effect)), self._embedded(effect)
        for path, value in fields:
            for phrase in phrases(value) - embedded.misread:
                for owner in self._owners.get(phrase, ()):
                    yield path, owner
        anywhere = frozenset[str]().union(*(phrases(v) for _, v in fields)) if effect.references else effect.phrases
        for phrase in (anywhere & self._owners.keys()) - embedded.misread | embedded.ids:
            if _is_distinctive(phrase):
                yield from ((_ANYWHERE, owner) for owner in self._owners[phrase])

    def _embedded(self, effect: Content) -> _Embedded:
        return self._find_embedded(b"\0".join(effect.undecoded[part] for part in sorted(effect.binary_parts)))

    def _learn(self, effects: Sequence[Content]) -> None:
        """Find the rules of each place. Those of child tables are found again until their parents' have settled."""
        for _ in range(MAX_ANCESTORS):
            before = dict(self._rules)
            children = {effect.place for effect in effects if effect.references}
            for place in dict.fromkeys(effect.place for effect in effects):
                if place in children or place not in before:
                    self._learn_place(place, [effect for effect in effects if effect.place == place])
            if self._rules == before:
                break

    def _learn_place(self, place: str, rest: Sequence[Content]) -> None:
        self._rules[place] = []  # so that two tables never inherit from each other
        while (rule := self._best_rule(rest)) and rule not in self._rules[place]:
            self._rules[place].append(rule)
            rest = [effect for effect in rest if not self.owners(effect)]

    def _best_rule(self, effects: Sequence[Content]) -> _Rule | None:
        matched: dict[_Rule, dict[int, set[Owner]]] = defaultdict(lambda: defaultdict(set))
        for position, effect in enumerate(effects):
            for path, owner in self._matches(effect):
                matched[_Rule(owner.column, path)][position].add(owner)
            for paths, parent in effect.references:
                for owner in self.owners(parent):
                    matched[_Rule(owner.column, ",".join(paths), is_inherited=True)][position].add(owner)
        credible = [rule for rule, found in matched.items() if self._is_credible(rule, found, effects)]
        return max(credible, key=lambda rule: self._rank(rule, matched[rule], effects), default=None)

    def _is_credible(self, rule: _Rule, found: Mapping[int, set[Owner]], effects: Sequence[Content]) -> bool:
        if rule.is_inherited:
            return True
        if self._may_be_noise(rule, found, effects):
            return False
        owners = set().union(*found.values())
        if all(number(owner.id) is not None for owner in owners) and self._may_be_counter(rule, effects):
            return False
        is_rare = all(len(owner.inputs) < max(len(self._inputs), 2) for owner in owners)
        if len(owners) == 1:  # a constant of the service can equal a common value
            is_rare = all(len(owner.inputs) <= max(len(self._inputs) // 2, 1) for owner in owners)
        return len(owners) >= MANY_IDS or (is_rare and all(_is_distinctive(owner.id) for owner in owners))

    def _may_be_noise(self, rule: _Rule, found: Mapping[int, set[Owner]], effects: Sequence[Content]) -> bool:
        parts = [effects[position].binary_parts for position in found]
        are_binary = [bool(binary) if rule.path == _ANYWHERE else is_inside(rule.path, binary) for binary in parts]
        if effects[0].place in self._unreadable:
            return any(are_binary)
        is_short = all(len(owner.id) < MIN_EMBEDDED_LENGTH for owners in found.values() for owner in owners)
        return all(are_binary) and is_short and len(found) <= len(effects) / 2

    def _may_be_counter(self, rule: _Rule, effects: Sequence[Content]) -> bool:
        """Return whether a number that equals an ID may count inputs instead, as 4, 8, 12 or 1, 2, 3 for each key do.

        A single series 1, 2, 3 is as likely to be IDs, unless a number appears before its input. The inputs may
        always have been fed in that order, so the field's name raises the doubt too.
        """
        if _name(rule.path) == _name(rule.column[1]):
            return False
        if _COUNTER.search(_name(rule.path)) or self._precedes_its_input(rule, effects[0].place):
            return True
        series: dict[object, list[int]] = defaultdict(list)
        for effect in effects:
            if (text := effect.fields.get(rule.path, "")).isdecimal() and number(text) is not None:
                series[effect.key].append(int(text))
        step = min((values[0] for values in series.values()), default=0)
        is_counting = all(value == n * step for values in series.values() for n, value in enumerate(values, 1))
        total = sum(values[-1] for values in series.values())
        return is_counting and 0 < total <= len(self._inputs) and (step > 1 or len(series) > 1)

    def _precedes_its_input(self, rule: _Rule, place: str) -> bool:
        """Return whether a record has had the ID of an input that was not fed yet. A row may exist beforehand."""
        return not has_rows(place) and any(
            owner.column == rule.column and snapshot.fed.isdisjoint(owner.inputs)
            for snapshot in self._snapshots
            for effect in snapshot.effects
            if effect.place == place
            for owner in self._owners.get(effect.fields.get(rule.path, ""), ())
        )

    def _rank(self, rule: _Rule, found: Mapping[int, set[Owner]], effects: Sequence[Content]) -> tuple[object, ...]:
        owners = set().union(*found.values())
        is_text = rule.is_inherited or any(number(owner.id) is None for owner in owners)
        # A total can equal the amount of an input now and then, but not in every effect of its form.
        forms = {frozenset(effects[position].fields) for position in found}
        is_sure = is_text or len(found) == sum(frozenset(effect.fields) in forms for effect in effects)
        # A row that holds a customer and the customer's last order belongs to the customer.
        input_count = sum(content.place == rule.column[0] for content in self._inputs)
        covered_count = len({index for owner in owners for index in owner.inputs})
        covers_all = has_rows(effects[0].place) and covered_count == input_count
        # A row number can look like a numeric ID, but its row does not share other values with that input.
        shared = sum(
            len({*effects[position].fields.values()} & {*self._inputs[max(named).inputs[-1]].fields.values()})
            for position, named in found.items()
        )
        is_same_name = _name(rule.column[1]) == _name(rule.path)
        is_placed = rule.path != _ANYWHERE
        # An order's products can outnumber the orders, but they tell no more inputs apart than the order's ID does.
        is_listed = "*" in rule.column[1]
        return (
            is_sure,
            is_text or is_placed,
            min(len(owners), covered_count),
            not self._rests_on_serial(rule, effects[min(found)]),
            covers_all,
            not is_listed,
            is_text,
            len(found),
            is_placed,
            not rule.is_inherited,
            shared,
            is_same_name,
            rule,
        )

    def _rests_on_serial(self, rule: _Rule, row: Content, depth: int = MAX_ANCESTORS) -> bool:
        """Return whether a rule takes a number from a sequence for an ID, in this row or in an ancestor."""
        if not rule.is_inherited:
            return rule.path in row.serials
        parent = next(parent for paths, parent in row.references if ",".join(paths) == rule.path)
        source = next(other for other in self._rules[parent.place] if self._apply(other, parent, depth))
        return self._rests_on_serial(source, parent, depth - 1)


def _find_embedded(ids: Sequence[bytes], data: bytes) -> _Embedded:
    """Find IDs in binary data. Of those at one position, the one after its length counts, or else the longest."""
    lower, starts = data.lower(), defaultdict[int, list[bytes]](list)
    for text in (text for text in ids if text in lower):
        for match in re.finditer(re.escape(text), lower):
            starts[match.start()].append(text)
    found, misread = set[bytes](), set[bytes]()
    for start, texts in starts.items():
        longest = max(texts, key=len)
        if sized := [text for text in texts if start and _is_length(data[start - 1], len(text))]:
            found.add(max(sized, key=len))
            misread.add(longest)
        elif len(longest) >= MIN_UNMISTAKABLE_LENGTH or not _may_be_fragment(longest, lower, start):
            found.add(longest)
    return _Embedded(frozenset(map(bytes.decode, found)), frozenset(map(bytes.decode, misread - found)))


def _may_be_fragment(text: bytes, data: bytes, start: int) -> bool:
    """Return whether the ID at `start` could be a piece of a word, a number or a UUID."""
    if text.isalpha() or number(text.decode()) is not None:
        return True
    is_hex = _HEX_DIGITS.fullmatch(text) is not None
    # Every token that fits into this window includes the ID's first byte.
    window = data[max(start - MIN_UNMISTAKABLE_LENGTH + 1, 0) : start + MIN_UNMISTAKABLE_LENGTH]
    return is_hex and _HEX_TOKEN.search(window) is not None


def _is_length(byte: int, length: int) -> bool:
    """Return whether a byte gives the length of a string as Protobuf, Avro or MessagePack does."""
    return byte in (length, 2 * length, _MSGPACK_STRING + length)


def _own_fields(content: Content) -> Iterator[tuple[str, str]]:
    """Yield the paths and values of the fields that are not foreign keys, with `*` for each index of an array."""
    has_arrays = any(".0." in f"{path}." for path in content.fields)  # the words of a line are numbered from 1
    foreign_keys = {path for reference in content.references for path in reference.paths}
    for path, value in content.fields.items():
        if path not in foreign_keys:
            yield _INDEX.sub(".*", path) if has_arrays else path, value


def _name(path: str) -> str:
    return path.removesuffix(".*").rpartition(".")[2].lower()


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
