"""Compare records with a test's expected value, key and headers."""

from __future__ import annotations

import copy
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial as bind
from typing import TYPE_CHECKING, Any, Final, TypeAlias, cast

from blumfeld.client import exact_json
from blumfeld.testing.helpers import arguments, models, values
from blumfeld.testing.helpers.matching import json_schema, mistakes
from blumfeld.testing.helpers.matching.decoding import RecordFormatter, SchemaData, Undecodable, decode, decode_json
from blumfeld.testing.helpers.matching.differences import (
    Difference,
    Mode,
    binary_doubt,
    check,
    compare,
    contrast,
    distance,
    is_mismatch,
    parse_json,
    show,
    size,
)
from blumfeld.testing.helpers.matching.encodings import Encodings
from blumfeld.testing.helpers.matching.near_misses import Relaxation
from blumfeld.testing.helpers.matching.patterns import (
    ANYTHING,
    ByClass,
    Check,
    Misfit,
    OneOf,
    fitting,
    is_matcher,
    is_user_code,
    predicate,
    to_pattern,
    walk,
)

if TYPE_CHECKING:
    from blumfeld.client.consumer.consumer import Consumed
    from blumfeld.schemas.serde import LoadedSchema, Serde

Expected: TypeAlias = object
"""Bytes, text, structured data, a matcher, a predicate, None for null, or `...` for anything."""
ExpectedHeaders: TypeAlias = Mapping[str, Expected] | Iterable[tuple[str, Expected]]

MAX_EXPECTED_CHARS: Final = 2000
MAX_SHOWN_SCHEMAS: Final = 5
_NOT_JSON: Final = object()


class Matcher:
    """The record that an assertion looks for. Its string form describes that record."""

    def __init__(
        self,
        value: Expected,
        key: Expected,
        headers: ExpectedHeaders | None,
        serde: Serde | None = None,
        *,
        partial: bool = False,
        decode: bool = False,
    ) -> None:
        self._value = _Part("value", value, serde, partial=partial, decodes=decode)
        self._key = _Part("key", key, serde, partial=partial, decodes=decode)
        self._headers = [_header(name, item) for name, item in arguments.header_pairs(headers)]
        self.format_record = RecordFormatter(serde)
        parts = [self._value, self._key, *(part for _, part in self._headers)]
        self.has_user_code = any(is_user_code(each) for part in parts for each in walk(part.pattern))
        self._rejected: set[tuple[int, int]] = set()
        """The partition and offset of each record that a predicate has ruled out."""

    def __str__(self) -> str:
        parts = [part for part in (self._value, self._key) if part.pattern is not ANYTHING]
        return " and ".join(map(str, parts + [part for _, part in self._headers])) or "any value"

    def differences(self, record: Consumed, *, is_complete: bool = False) -> list[Difference]:
        """Return the differences from a record, which are empty if it matches.

        The value is compared only if the headers and the key may match, so that a predicate sees only records of the
        expected kind. With `is_complete`, the other parts are compared as well unless they have a predicate.
        """
        __tracebackhide__ = True
        found: list[Difference] = []
        try:
            for names, part in self._headers:
                absent = [Difference(part.name, "the record has no such header")]
                results = [part.compare_plain(data) for other, data in record.headers if other in names]
                found += min(results, key=distance, default=absent)
            for part in (self._key, self._value):
                if not is_mismatch(found):
                    found += part.compare(record)
                elif is_complete and not part.is_predicate:
                    with suppress(Exception):  # a nested predicate need not handle other kinds of records
                        found += part.compare(record)
        except Exception as error:
            error.add_note(f"while checking the record {self.format_record(record)}")
            if self._value.is_predicate and not self._value.decodes and isinstance(error, TypeError | AttributeError):
                error.add_note("a predicate receives plain JSON as bytes and a tombstone as None, unless decode=True")
            raise
        if self.has_user_code and any(each.is_from_predicate for each in found):
            with suppress(AttributeError):  # a subclass's `consume` can return other objects
                self._rejected.add((record.partition, record.offset))
        return found

    def misfit(self, topic: str, records: Sequence[Consumed]) -> str:
        """Explain why the expected key or value fits none of the topic's schemas, or return an empty string."""
        return self._value.misfit(topic, records) or self._key.misfit(topic, records)

    def mistakes_in_absence(self, records: Sequence[Consumed]) -> Iterator[str]:
        """Yield the reasons why it is probably a mistake that none of a topic's records matches."""
        parts = [self._value, self._key, *(part for _, part in self._headers)]
        yield from (text for part in parts for text in mistakes.silent_predicates(part.pattern))
        yield from (text for part in parts for text in part.misfits_in_matchers())
        if not any(isinstance(each, dict) for part in parts[:2] for each in walk(part.pattern)):
            return
        loose, is_decisive = copy.copy(self), False
        loose._value, loose._key = self._value.as_partial(), self._key.as_partial()
        for record in records:
            try:
                differences = loose.differences(record)
            except Exception:  # noqa: BLE001, S112  a nested predicate need not handle the records that were ruled out
                continue
            if not is_mismatch(differences):
                yield f"it would fail with partial=True, which ignores the other fields of {self.format_record(record)}"
                return
            is_decisive = is_decisive or all(each.is_absent for each in differences)
        for part in parts[:2]:
            yield from part.unknown_fields(records, is_decisive)

    def mistakes_in_matches(self, topic: str, records: Sequence[Consumed]) -> Iterator[str]:
        """Yield the reasons why it is probably a mistake that these records match."""
        for part in (self._value, self._key):
            yield from part.mistakes_in_matches(topic, records)

    def near_miss(self, records: Sequence[Consumed]) -> str:
        """Explain how a negative assertion may have missed its record, or return an empty string."""
        return (
            self._value.missed_default()
            or self._key.missed_default()
            or self._relaxed_match(records)
            or self._value.other_encoding(records)
            or self._key.other_encoding(records)
        )

    def _relaxed_match(self, records: Sequence[Consumed]) -> str:
        """Describe the first record that matches the relaxed patterns, or return an empty string."""
        relaxation = Relaxation()
        relaxed = copy.copy(self)
        relaxed._value, relaxed._key = self._value.relaxed(relaxation), self._key.relaxed(relaxation)
        relaxed._headers = [(names, part.relaxed(relaxation)) for names, part in self._headers]
        for record in records if relaxation.changes else ():
            with suppress(Exception):  # a matcher need not handle the records that were ruled out
                if (record.partition, record.offset) not in self._rejected and not relaxed.differences(record):
                    place = f"{record.partition}:{record.offset}"
                    shown = place if relaxation.has_secret else self.format_record(record)
                    return f"a record differs from the unwanted one only in {relaxation.describe()}: record {shown}"
        return ""

    def losses(self, records: Sequence[Consumed]) -> str:
        """Describe the first matching record that lacks a model's aliases or secrets, or return an empty string."""
        parts = [part for part in (self._value, self._key) if models.has_alias_or_secret(part._expected)]
        for record in records:
            if found := dict.fromkeys(loss for part in parts for loss in part.losses(record)):
                return (
                    f"record {record.partition}:{record.offset} has {', and '.join(found)}; "
                    "expect a dict with the names and values that the service must write"
                )
        return ""


def _header(name: object, expected: Expected) -> tuple[tuple[str, str], _Part]:
    """Return an expected header's spellings and value. confluent-kafka writes an enum member as `str(member)`."""
    text = arguments.text("header name", name)
    return (text, str(name)), _Part(f"header {text}", expected)


class _Part:
    """The expected key, value or header value."""

    def __init__(
        self, name: str, expected: Any, serde: Serde | None = None, *, partial: bool = False, decodes: bool = False
    ) -> None:
        self.name = name
        self.decodes = decodes
        self.is_predicate = callable(expected) and not is_matcher(expected)
        self.pattern = predicate(expected, name) if self.is_predicate else to_pattern(expected, name, partial=partial)
        self._expected = expected
        self._serde = serde
        self._partial = partial
        self._message = expected if values.message_name(expected) else None
        self._is_raw = self.pattern is ANYTHING or isinstance(self.pattern, bytes | None)
        self._adapted: dict[tuple[int | str, str], Any] = {}
        self._missed_defaults: dict[str, Any] = {}
        if isinstance(self.pattern, int | float) and serde is None and not decodes:
            arguments.data(name, expected)  # raises TypeError, because a number has many encodings

    def __str__(self) -> str:
        if self.pattern is ANYTHING:
            return self.name
        if isinstance(self.pattern, Check):
            return f"{self.name} matching {self.pattern}"
        shown = self.pattern.encode() if isinstance(self.pattern, str) else self.pattern
        kind = "JSON " if isinstance(shown, dict | list) and self._serde is None else ""
        return f"{kind}{self.name} {show(shown, MAX_EXPECTED_CHARS)}"

    def compare(self, record: Consumed, mode: Mode = Mode.PLAIN) -> list[Difference]:
        """Compare a record's key or value, which is decoded first if it has a schema."""
        __tracebackhide__ = True
        raw = getattr(record, self.name)
        if self._is_raw or (self.is_predicate and self._serde is None and not self.decodes):
            return self.compare_plain(raw)
        try:
            data = decode(self._serde, record, self.name)
        except Undecodable as error:
            return self._compare_undecodable(raw, error)
        return self.compare_plain(raw) if data is None else self._compare_decoded(data, mode)

    def compare_plain(self, raw: bytes | None) -> list[Difference]:
        """Compare data that has no schema."""
        __tracebackhide__ = True
        pattern, name = self.pattern, self.name
        if pattern is ANYTHING:
            return []
        if self.is_predicate:
            actual = decode_json(raw, name) if self.decodes else raw
            if self.decodes and name == "value" and actual is raw:
                return [Difference(name, f"expected JSON, found {show(raw)}", weight=2)]
            return check(pattern, actual, name)
        if isinstance(pattern, str | bytes | None):
            exact = pattern.encode() if isinstance(pattern, str) else pattern
            return [] if raw == exact else [Difference(name, bind(contrast, exact, raw))]
        if raw is None:
            if isinstance(pattern, Check):
                return check(pattern, None, name)
            found = "a tombstone (None)" if name == "value" else "None"
            return [Difference(name, f"expected {show(pattern)}, found {found}", weight=size(pattern) + 1)]
        if self._message is not None:
            with suppress(Exception):  # Protobuf's DecodeError
                return compare(pattern, to_pattern(type(self._message).FromString(raw), name), name)
        return self._compare_text(raw)

    def _compare_text(self, raw: bytes) -> list[Difference]:
        __tracebackhide__ = True
        pattern, name = self.pattern, self.name
        document, text, problem = _NOT_JSON, cast("str | bytes", raw), ""
        try:
            document = parse_json(raw)
        except RecursionError:
            return [Difference(name, "the JSON is nested too deeply to be compared", is_certain=False)]
        except ValueError as error:
            problem = str(error)
        if isinstance(pattern, dict | list | OneOf):
            if document is _NOT_JSON:
                return [Difference(name, f"{show(raw)} is not JSON: {problem}", weight=size(pattern) + 1)]
            return compare(pattern, document, name)
        with suppress(ValueError):
            text = raw.decode()
        forms = [text] if document is _NOT_JSON else [text, document]
        if isinstance(pattern, Check):
            first, *others = reversed(forms) if isinstance(document, dict | list) else forms
            return check(pattern, first, name, [*others, raw])
        if doubt := binary_doubt(pattern, raw):
            return [Difference(name, doubt, is_certain=False)]
        return min([compare(pattern, form, name) for form in reversed(forms)], key=distance)

    def _compare_undecodable(self, raw: bytes, error: Undecodable) -> list[Difference]:
        """Compare data whose schema is unavailable. The data can still match as it is, but cannot be ruled out."""
        __tracebackhide__ = True
        if isinstance(decode_json(raw, self.name), dict | list):  # JSON with the schema ID in a header
            return self.compare_plain(raw)
        if self.is_predicate or not isinstance(self.pattern, Check):
            with suppress(Exception):  # a predicate for decoded data need not handle bytes
                if not self.compare_plain(raw):
                    return []
        return [Difference(self.name, f"cannot be decoded: {error}", is_certain=False)]

    def _compare_decoded(self, data: SchemaData, mode: Mode) -> list[Difference]:
        __tracebackhide__ = True
        actual, codec = data.value, cast("Any", data.loaded.codec)
        if self.is_predicate and not self.decodes:
            return check(self.pattern, self._for_predicate(data), self.name)
        if codec.schema_type == "AVRO" and not self.is_predicate:
            actual = codec.decode_with_branches(data.payload, "always")
        if codec.schema_type == "PROTOBUF":
            from blumfeld.testing.helpers.matching import protobuf  # needs the optional library

            actual = protobuf.complete(codec, codec.message_type(data.message), actual)
        if codec.schema_type == "JSON":
            actual = actual if self.is_predicate else parse_json(data.payload)
            is_text = isinstance(actual, str)
            return compare(self.pattern if is_text else self._forms()[-1], actual, self.name)
        adapted = self._adapt(data.loaded, data.message)
        if not isinstance(adapted, Misfit):
            return compare(adapted, actual, self.name, mode)
        reason = str(adapted).removeprefix(f"{adapted.path}: ")
        return [Difference(adapted.path, f"{reason} ({data.loaded.title})", weight=size(self.pattern))]

    def _for_predicate(self, data: SchemaData) -> Any:
        codec = cast("Any", data.loaded.codec)
        if codec.schema_type != "PROTOBUF":
            return data.value
        from blumfeld.testing.helpers.matching import protobuf  # needs the optional library

        protobuf.register_with_yaml()
        return protobuf.for_predicate(codec, codec.message_type(data.message), data.value, self._missed_defaults)

    def _forms(self) -> list[Any]:
        """Return the pattern and, if it is JSON text, the pattern of the parsed text."""
        if isinstance(self.pattern, str):
            with suppress(ValueError, RecursionError):
                return [self.pattern, to_pattern(exact_json.loads(self.pattern), self.name, partial=self._partial)]
        return [self.pattern]

    def _adapt(self, loaded: LoadedSchema, message: str) -> Any:
        """Return the pattern for records with a schema, or the `Misfit` that explains why none can match."""
        key = loaded.schema.id or loaded.schema.guid, message
        if key not in self._adapted:
            errors = []
            for form in self._forms():
                try:
                    options = form.options if isinstance(form, OneOf) else [form]
                    self._adapted[key] = fitting(bind(self._adapt_form, loaded, message, each) for each in options)
                    break
                except Misfit as error:
                    errors.append(error)
            else:
                self._adapted[key] = errors[-1]
        return self._adapted[key]

    def _adapt_form(self, loaded: LoadedSchema, message: str, pattern: Any) -> Any:
        codec = cast("Any", loaded.codec)
        if codec.schema_type == "AVRO":
            from blumfeld.testing.helpers.matching import avro

            return avro.adapt(codec.root, pattern, self.name)
        if codec.schema_type == "JSON":
            json_schema.validate(codec, pattern, self.name)
            return pattern
        descriptor = codec.message_type(message)
        if self._message is not None and (name := values.message_name(self._message)) != descriptor.full_name:
            raise Misfit(self.name, f"expected a {name}, but the message type is {descriptor.full_name}")
        from blumfeld.testing.helpers.matching import protobuf  # needs the optional library

        return protobuf.adapt(codec, descriptor, pattern, self.name)

    def misfit(self, topic: str, records: Sequence[Consumed]) -> str:
        """Explain why the pattern fits none of the topic's schemas, or return an empty string."""
        if self._serde is None or self._is_raw or isinstance(self.pattern, Check):
            return ""
        reasons: dict[str, Misfit] = {}
        for loaded, message in self._schemas(self._serde, topic, records):
            if not isinstance(adapted := self._adapt(loaded, message), Misfit):
                return ""
            reasons[f"{loaded.title} {message}".rstrip()] = adapted
        if not reasons:
            return ""
        lines = [f"{title}: {reason}" for title, reason in list(reasons.items())[:MAX_SHOWN_SCHEMAS]]
        return "\n  ".join([f"the expected {self.name} fits none of the topic's schemas:", *lines])

    def missed_default(self) -> str:
        """Describe the first Protobuf default that the predicate has read as None, or return an empty string."""
        if not self._missed_defaults:
            return ""
        name, default = next(iter(self._missed_defaults.items()))
        return (
            f'get("{name}") gave None in the predicate for the {self.name}, although the field is {default!r}, '
            f'a default that Protobuf does not store; use ["{name}"], or pass a second argument to get'
        )

    def other_encoding(self, records: Sequence[Consumed]) -> str:
        """Explain that no record has the encoding that the pattern expects, or return an empty string."""
        if self.pattern is ANYTHING or not (encodings := Encodings(self.name, records, self._serde)):
            return ""
        if isinstance(self.pattern, bytes):
            return encodings.against_bytes(self.pattern)
        if self._message is not None:
            return encodings.against_message(self._message)
        if isinstance(self.pattern, str):
            return encodings.against_text(self.pattern)
        skips_other_data = self.is_predicate and self.decodes and self.name == "value"
        return encodings.against_structure() if skips_other_data or _is_structure(self.pattern) else ""

    def as_partial(self) -> _Part:
        """Return this part as it is with `partial=True`, unless it expects an empty object, which any would match."""
        if self._partial or any(isinstance(each, dict) and not each for each in walk(self.pattern)):
            return self
        return _Part(self.name, self._expected, self._serde, partial=True, decodes=self.decodes)

    def relaxed(self, relaxation: Relaxation) -> _Part:
        """Return this part with a relaxed pattern."""
        part = copy.copy(self)
        part.pattern = relaxation.relax(self.pattern)
        if part.pattern is self.pattern:
            return self
        if part.pattern is ANYTHING:
            return _Part(self.name, ...)
        part._adapted = {}
        if isinstance(self.pattern, str | bytes):  # JSON text, whose relaxed pattern takes the unparsed data
            part.is_predicate, part.decodes = True, False
        return part

    def losses(self, record: Consumed) -> Iterator[str]:
        """Describe each alias and secret of the expected models that a matching record lacks."""
        decoded = decode(self._serde, record, self.name)
        data = decode_json(getattr(record, self.name), self.name) if decoded is None else decoded.value
        return models.losses(self._expected, data, is_expected=True)

    def misfits_in_matchers(self) -> Iterator[str]:
        """Yield an explanation if, for each schema that the records have, a matcher's values do not fit it."""
        found = [
            next((each.misfit for each in walk(adapted) if isinstance(each, Check) and each.misfit), None)
            for adapted in self._adapted.values()
            if not isinstance(adapted, Misfit)
        ]
        if found and all(found):
            yield f"a matcher holds a value that does not fit the schema: {found[0]}"

    def unknown_fields(self, records: Sequence[Consumed], is_decisive: bool) -> Iterator[str]:
        """Yield an explanation for each expected field that no JSON record has and no schema declares."""
        if self._is_raw:
            return
        documents, schemas = [], set()
        for record in records:
            with suppress(Undecodable):
                if (data := decode(self._serde, record, self.name)) is None:
                    documents.append(decode_json(getattr(record, self.name), self.name))
                elif (codec := cast("Any", data.loaded.codec)).schema_type == "JSON":
                    documents.append(data.value)
                    schemas.add(codec)
                elif not isinstance(self._adapt(data.loaded, data.message), Misfit):
                    return  # Avro and Protobuf allow no unknown field
        declared = repr([codec.documents for codec in schemas])
        for name, text in mistakes.unknown_fields(self.pattern, documents, self.name, is_decisive):
            if f"{name!r}:" not in declared:
                yield text

    def mistakes_in_matches(self, topic: str, records: Sequence[Consumed]) -> Iterator[str]:
        """Yield an explanation for a match in another Avro branch, and for one that lacks the topic's schema."""
        if self._serde is None or not any(isinstance(each, dict) for each in walk(self.pattern)):
            return
        from blumfeld.schemas.registry_client import RegistryError

        if any(isinstance(each, ByClass) for adapted in self._adapted.values() for each in walk(adapted)):
            for record in records:
                if differences := self.compare(record, Mode.BY_CLASS):
                    yield f"a class matched although another Avro branch has its name; {differences[0]}"
                    break
        with suppress(Undecodable, RegistryError):
            with_data = (each for each in records if getattr(each, self.name) is not None)
            plain = next((each for each in with_data if decode(self._serde, each, self.name) is None), None)
            if plain and self._message is None and (subject := f"{topic}-{self.name}") in self._serde.client.subjects():
                kind = self._serde.client.version(subject, "latest").schema_type
                if kind != "JSON":
                    yield (
                        f"the {self.name} of record {plain.partition}:{plain.offset} is plain JSON, although the "
                        f"subject {subject} has the schema type {kind}; check that the producer uses its serializer"
                    )

    def _schemas(self, serde: Serde, topic: str, records: Sequence[Consumed]) -> Iterator[tuple[LoadedSchema, str]]:
        """Yield the schemas and message types of a topic's records, and then those of its subjects."""
        from blumfeld.schemas.registry_client import RegistryError

        used: dict[int, LoadedSchema] = {}
        for record in records:
            with suppress(Undecodable):
                if (data := decode(serde, record, self.name)) is not None:
                    used[id(data.loaded)] = data.loaded
                    yield data.loaded, data.message
        yield from _with_message_types(used.values())
        try:
            for subject in _subjects(serde.client.subjects(), topic, self.name, has_records=bool(used)):
                for version in reversed(serde.client.versions(subject)):
                    if (loaded := serde.load(serde.client.version(subject, version).id)) is not None:
                        yield from _with_message_types([loaded])
        except RegistryError:
            if used:  # otherwise no record has a schema, so the registry cannot change the result
                raise


def _is_structure(pattern: Any) -> bool:
    """Return whether only an object or an array can match a pattern."""
    if isinstance(pattern, Check):
        return pattern.operator in ("any", "json") and all(map(_is_structure, pattern.parts))
    return isinstance(pattern, dict | list | OneOf)


def _with_message_types(schemas: Iterable[LoadedSchema]) -> Iterator[tuple[LoadedSchema, str]]:
    return ((loaded, message) for loaded in schemas for message in loaded.codec.message_names())


def _subjects(subjects: list[str], topic: str, part: str, *, has_records: bool) -> list[str]:
    """Select the subjects that can belong to a topic under any of Confluent's subject name strategies."""
    own = [subject for subject in subjects if subject == f"{topic}-{part}"]
    if part == "key" and not has_records:
        return own
    for subject in subjects:
        prefix, _, name = subject.rpartition("-")
        if name not in ("key", "value") and (
            prefix == topic or (not prefix and has_records and f"{topic}-{part}" not in own)
        ):
            own.append(subject)
    return own
