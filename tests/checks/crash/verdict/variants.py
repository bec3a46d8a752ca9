"""Changes to a model service that must not change its verdict."""

import json
import re
from dataclasses import replace

from blumfeld.checks.crash.verdict.content import Reference, has_rows, is_topic
from tests.checks.crash.verdict.models import NOW_S, effect

# These names suggest a meaning that the fields and topics do not have.
FIELD_NAMES = ["attempts", "retry", "worker", "epoch", "duration_ms", "failure", "dead", "count", "offset", "a", "b"]
FAILURE_TOPICS = ["failed", "errors", "parking", "invalid", "rejections", "undead"]
TOPIC_NAMES = ["deadline-retry", *FAILURE_TOPICS, "retry", "plain"]
DEAD_LETTER_TOPICS = {"orders.dead", "dead", "ordersdlq", "orders-errors"}
_NUMBER = re.compile(r"(?<![^|])-?[0-9]+(\.[0-9]+)?(?![^|])")


class Variant:
    """Renames fields and ordinary topics, and may mirror numbers, add a timestamp column and add a child table."""

    def __init__(self, chance):
        self._free = {"field": chance.sample(FIELD_NAMES, len(FIELD_NAMES))}
        self._free["topic"] = chance.sample(TOPIC_NAMES, len(TOPIC_NAMES))
        self.names = {}
        self.is_mirrored, self.has_time, self.has_children = (chance.random() < 0.5 for _ in range(3))

    def __str__(self):
        return str({name: value for name, value in vars(self).items() if not name.startswith("_")})

    def __call__(self, record):
        """Return the record that the changed service would have left."""
        return replace(
            record,
            effects=self._effects(record.effects),
            idle=self._effects(record.idle),
            snapshots=[replace(snapshot, effects=self._effects(snapshot.effects)) for snapshot in record.snapshots],
            consumed=frozenset(map(self._place, record.consumed)),
            backlog=frozenset(map(self._place, record.backlog)),
        )

    def _name(self, kind, name):
        if (kind, name) not in self.names:
            self.names[kind, name] = self._free[kind].pop()
        return self.names[kind, name]

    def _place(self, place):
        return self._name("topic", place) if is_topic(place) and place not in DEAD_LETTER_TOPICS else place

    def _effects(self, effects):
        varied = [self._effect(content) for content in effects]
        parents = [
            row for row in varied if self.has_children and has_rows(row.place) and len(row.fields) > 1 + self.has_time
        ]
        return varied + [_child(row, number) for number, row in enumerate(parents, 1)]

    def _effect(self, content):
        key = content.fields.get("key")
        text = content.text if key is None else content.text.removeprefix(f"key {key}, ")
        has_time = self.has_time and has_rows(content.place)
        if text.startswith("{"):
            value = {self._name("field", name): self._value(name, item) for name, item in json.loads(text).items()}
            return effect(self._place(content.place), value | ({"created_at": NOW_S} if has_time else {}), key)
        if self.is_mirrored:  # the first column is an ID or a row number
            first, bar, rest = text.partition("|")
            text = first + bar + _NUMBER.sub(lambda found: json.dumps(-json.loads(found[0])), rest)
        return effect(self._place(content.place), text + f"|{NOW_S}" * has_time, key)

    def _value(self, name, value):
        is_amount = isinstance(value, int | float) and name not in ("at", "order")
        return -value if is_amount and self.is_mirrored else value


def _child(parent, number):
    """Return a row that names no input, and references the first column of another."""
    path, key = next(iter(parent.fields.items()))
    child = effect("(table children)", {"id": 7000 + number, "parent": key, "kind": "line"})
    return replace(child, references=[Reference({"value.parent": path}, parent)], serials=frozenset(["value.id"]))
