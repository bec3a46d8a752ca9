"""Break a record or a line of `--probe` into named fields, and find the words that could identify it."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from decimal import Decimal
from functools import cached_property, lru_cache
from itertools import islice
from typing import Any, Final, NamedTuple

from blumfeld.client import exact_json
from blumfeld.client.typed_values import SparseMessage

PROBE: Final = "(probe)"
"""The place of the lines that the probe prints. It is not a valid topic name."""
EMPTY: Final = ("", "null", "None", "NULL")
"""The ways in which records and database clients print a field without a value."""
MAX_FIELDS: Final = 2_000
MAX_WORDS: Final = 2_000
MAX_PHRASE_WORDS: Final = 6
"""The number of words in the longest ID that is found inside other text. A UUID has five."""
MAX_ANCESTORS: Final = 10
"""The number of foreign keys that are followed from a row. Rows can reference each other in a cycle."""
_WORD: Final = re.compile(r"[^\W_]+")
_NUMBER: Final = re.compile(r"-?[0-9]{1,40}(\.[0-9]{1,40})?")
_SEPARATORS: Final = re.compile(r"[\s|,;=()\x00-\x1f]+")
_NOT_TEXT: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f\udc80-\udcff]")
"""The control characters apart from tabs and line ends, and the surrogates that stand for invalid UTF-8."""


class Reference(NamedTuple):
    """A foreign key, and the row that it references. `paths` maps the child's columns to the parent's."""

    paths: Mapping[str, str]
    row: Content


@dataclass(frozen=True)
class Content:
    """An input record, or an effect of the service.

    Attributes:
        place: The topic, or `PROBE`.
        fields: Each value as text, by a path such as `value.lines.0.sku`.
        text: The key and value, for reports.
        data: The bytes of the key, the value and the headers.
        references: The parents of a table's row, as they were when the row was read.
        serials: The paths of a row's columns whose sequences the service has drawn numbers from.
        omitted: The paths of the Protobuf fields that have their default, which the record does not store.
        undecoded: The bytes of each part of a record, a request or a probe's line that no schema has decoded.
    """

    place: str
    fields: Mapping[str, str]
    text: str
    data: bytes = field(default=b"", repr=False)
    references: list[Reference] = field(default_factory=list, repr=False, compare=False)
    serials: frozenset[str] = field(default=frozenset(), repr=False, compare=False)
    omitted: frozenset[str] = field(default=frozenset(), repr=False, compare=False)
    undecoded: Mapping[str, bytes] = field(default_factory=dict, repr=False, compare=False)

    @classmethod
    def of(cls, place: str, parts: Mapping[str, str | None], data: bytes = b"") -> Content:
        """Create the content from the text of its parts, which are `key`, `value` and one for each header."""
        fields = (found for name, text in parts.items() if text is not None for found in _fields(name, text))
        key, value = parts.get("key"), parts["value"]
        text = ("" if key is None else f"key {key}, ") + ("null" if value is None else value)
        return cls(place, dict(islice(fields, MAX_FIELDS)), text, data)

    def with_defaults(self, part: str, decoded: Any) -> Content:
        """Add the fields that the decoded key or value omits, provided that all of them fit into `MAX_FIELDS`."""
        defaults = dict(islice(_defaults(part, decoded), MAX_FIELDS + 1))
        messages = {path.rpartition(".")[0] for path in defaults}  # one that stores nothing was a field, `{}`
        fields = {path: value for path, value in self.fields.items() if path not in messages} | defaults
        if len(fields) > MAX_FIELDS:
            return self
        return replace(self, fields=fields, omitted=self.omitted.union(defaults))

    def is_empty(self, path: str) -> bool:
        """Return whether a field stores no value."""
        return path in self.omitted or self.fields.get(path, "") in EMPTY

    @cached_property
    def phrases(self) -> frozenset[str]:
        """The phrases of all fields."""
        return phrases(self.text).union(*map(phrases, self.fields.values()))

    @cached_property
    def binary_parts(self) -> frozenset[str]:
        """The undecoded parts that are not text."""
        parts = self.undecoded.items()
        return frozenset(part for part, data in parts if _NOT_TEXT.search(data.decode(errors="surrogateescape")))

    @property
    def key(self) -> frozenset[tuple[str, str]]:
        """The fields of the record's key."""
        return frozenset(item for item in self.fields.items() if item[0].startswith("key"))

    def __str__(self) -> str:
        return f"{place_name(self.place)}: {self.text}"


def is_inside(path: str, parts: Iterable[str]) -> bool:
    """Return whether a field is one of these parts, or lies inside one."""
    return any(f"{path}.".startswith(f"{part}.") for part in parts)


def is_topic(place: str) -> bool:
    """Return whether a place is a topic. The names of all other places are in parentheses."""
    return not place.startswith("(")


def has_rows(place: str) -> bool:
    """Return whether the effects in a place can be updated and removed. Those in other places are only appended."""
    return place == PROBE or place.startswith("(table ")


def place_name(place: str) -> str:
    """Return the name of a place for reports."""
    return place if is_topic(place) else place[1:-1]


def with_ancestors(effects: Iterable[Content]) -> list[Content]:
    """Return the effects, followed by the other rows that their foreign keys lead to."""
    found = list(effects)
    seen = set(map(str, found))
    for content in found:  # the list grows
        for _, parent in content.references:
            if str(parent) not in seen:
                seen.add(str(parent))
                found.append(parent)
    return found


def probe_lines(text: str) -> list[Content]:
    """Return the effects that a probe has printed: its lines, or the items of one JSON array of objects.

    Args:
        text: The output, decoded with `surrogateescape`.
    """
    data = text.encode(errors="surrogateescape")
    text = data.decode(errors="replace")
    with suppress(ValueError, RecursionError):
        if isinstance(items := exact_json.loads(text), list) and all(isinstance(item, dict) for item in items):
            return [Content.of(PROBE, {"value": exact_json.dumps(item, ensure_ascii=False)}) for item in items]
    lines = zip(text.split("\n"), data.split(b"\n"), strict=True)
    return [
        replace(Content.of(PROBE, {"value": line}), undecoded={"value": raw}) for line, raw in lines if line.strip()
    ]


def _fields(name: str, text: str) -> Iterator[tuple[str, str]]:
    with suppress(ValueError, RecursionError):
        return iter(list(islice(_leaves(name, exact_json.loads(text)), MAX_FIELDS)))
    if name != "value":
        words = [text]
    elif "|" in text and text.isprintable() and "\ufffd" not in text:  # random bytes can be printable by chance
        # The columns of a row keep their numbers even if one is empty.
        words = [column.strip() for column in text.split("|")]
    else:
        words = _SEPARATORS.split(text.strip())
    return iter([(name, text)]) if len(words) == 1 else ((f"{name}.{n}", word) for n, word in enumerate(words, 1))


def _leaves(path: str, value: Any) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict | list) and value:
        for name, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _leaves(f"{path}.{name}", item)
    else:
        yield path, value if isinstance(value, str) else exact_json.dumps(value)


def _defaults(path: str, value: Any) -> Iterator[tuple[str, str]]:
    """Yield the path and the default of each field that a Protobuf message omits, at any depth."""
    if isinstance(value, SparseMessage):
        for omitted, default in value.defaults.items():
            if omitted not in value:
                yield from _leaves(f"{path}.{omitted}", default)
    if isinstance(value, dict | list):
        for name, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _defaults(f"{path}.{name}", item)


@lru_cache(maxsize=20_000)
def phrases(text: str) -> frozenset[str]:
    """Return the text and each short run of its words, in lower case. `inv-o-1` has `o-1`, and `o-10` does not."""
    text = text.lower()
    if number(text) is not None:
        return frozenset([text])
    spans = [word.span() for word in islice(_WORD.finditer(text), MAX_WORDS)]
    runs = (text[start:end] for n, (start, _) in enumerate(spans) for _, end in spans[n : n + MAX_PHRASE_WORDS])
    return frozenset([text, *runs])


def number(text: str) -> Decimal | None:
    """Return the number that a field holds, or None."""
    return Decimal(text) if _NUMBER.fullmatch(text) else None
