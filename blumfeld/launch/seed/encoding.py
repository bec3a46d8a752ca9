"""Encoding of a seed's records with its schemas, and checks of the records that are already encoded.

An export has the schema IDs of its own registry, and the same ID can mean another schema in this one.

Invariant: encoded data loads without a warning only if its ID belongs to its topic's subject, or if the seed's copy of
`_schemas` and the registry agree on that ID. `blumfeld clone` has its own warning for schemas that it did not copy.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import replace
from enum import Enum, auto
from functools import cache, partial
from typing import TYPE_CHECKING

from blumfeld.launch.seed.copied_schemas import replay_schemas, schema_uses
from blumfeld.launch.seed.schemas import served_text
from blumfeld.schemas.registry_client import RegistryClient, RegistryError
from blumfeld.schemas.serde import Serde
from blumfeld.schemas.wire_format import PARTS

if TYPE_CHECKING:
    from blumfeld.client.producing import Message
    from blumfeld.launch.seed.copied_schemas import SchemaUse
    from blumfeld.launch.seed.seed_file import Seed, SeedTopic

_log = logging.getLogger("blumfeld")


class _Case(Enum):
    """The row that applies to a key or value in the table "Schema IDs in seeds" of docs/reference/command-rules.md."""

    COPIED_ID = auto()
    """The seed's `_schemas` and the registry agree on the ID. The bytes are kept."""
    SUBJECT_ID = auto()
    """The ID belongs to the topic's subject. The bytes are kept."""
    FOREIGN_BYTES = auto()
    """The ID may mean another schema, but the seed cannot encode the data. The bytes are kept, with a warning."""
    FOREIGN_TEXT = auto()
    """The last two rows. The data is encoded as text with a warning, and the seed is refused if that fails."""
    INTEGER = auto()
    """No row applies, because the data only looks encoded, as many 64-bit integers do. The bytes are kept."""


_FOREIGN = (_Case.FOREIGN_BYTES, _Case.FOREIGN_TEXT)


def _subject_ids(client: RegistryClient, subject: str) -> set[int | str | None]:
    """Return the IDs and GUIDs of all versions of a subject."""
    return {name for version in client.all_versions(subject) for name in (version.id, version.guid)}


class SeedEncoder:
    """The encoder of one seed's records. The registry must already have the seed's schemas."""

    def __init__(self, client: RegistryClient, seed: Seed, warn: Callable[[str], None]) -> None:
        self._client = client
        self._warn = warn
        self._checks_only_copied = seed.has_reported_missing_schemas
        self._subjects = {schema.subject for schema in seed.schemas}
        self._copied = replay_schemas(seed.schemas_topic.records) if seed.schemas_topic else {}
        self._served_text = cache(partial(served_text, client))
        self._subject_ids = cache(partial(_subject_ids, client))

    def encode(self, topics: Sequence[SeedTopic]) -> list[SeedTopic]:
        """Encode a topic's keys if the seed has the subject `TOPIC-key`, and its values if it has `TOPIC-value`.

        Raises ValueError.
        """
        try:
            return [self._encode_topic(topic) if topic.records else topic for topic in topics]
        except RegistryError as error:
            if self._subjects:
                raise
            self._warn(f"The seed has records whose schema IDs could not be checked: {error}")
            return list(topics)

    def _encode_topic(self, topic: SeedTopic) -> SeedTopic:
        for part in PARTS:
            subject = f"{topic.name}-{part}"
            cases = self._cases(topic, part)
            kept = {use.position for use, case in cases.items() if case is not _Case.FOREIGN_TEXT}
            foreign = {use.position: use.schema_id for use, case in cases.items() if case in _FOREIGN}
            if subject in self._subjects:
                self._check_decodable(topic, part, sorted(kept))
                topic = replace(topic, records=self._encode_part(topic, part, kept, foreign))
            if foreign:
                first = min(foreign)
                self._warn(
                    f"The seed has {len(foreign)} {part}(s) in the topic {topic.name} that consumers may misread. In "
                    f"records[{first}], {self._describe(foreign[first], subject)}."
                )
        return topic

    def _cases(self, topic: SeedTopic, part: str) -> dict[SchemaUse, _Case]:
        """Return the case of each key or value with a schema ID, except for those that `clone` has reported."""
        uses = list(schema_uses(topic.records, [part]))
        if self._checks_only_copied:
            uses = [use for use in uses if use.schema_id in self._copied]
        are_integers = (
            any(use.schema_id not in self._copied for use in uses)
            and not self._subject_ids(f"{topic.name}-{part}")
            and all(use.may_be_integer for use in uses)
            and self._served_text(uses[0].schema_id) is None
        )
        return {use: _Case.INTEGER if are_integers else self._case(topic, part, use) for use in uses}

    def _case(self, topic: SeedTopic, part: str, use: SchemaUse) -> _Case:
        """Return the first row that applies to a key or value with a schema ID."""
        subject, copied = f"{topic.name}-{part}", self._copied.get(use.schema_id)
        if copied and self._served_text(use.schema_id, copied.subject) == copied.content.text:
            return _Case.COPIED_ID
        if not copied and use.schema_id in self._subject_ids(subject):
            return _Case.SUBJECT_ID
        if (use.position, part) in topic.binary_parts or subject not in self._subjects:
            return _Case.FOREIGN_BYTES
        return _Case.FOREIGN_TEXT

    def _check_decodable(self, topic: SeedTopic, part: str, indexes: Sequence[int]) -> None:
        """Warn if kept data does not match its schema. Base64 is exempt, since it can be broken on purpose."""
        serde = Serde(self._client)
        for index in indexes:
            record = topic.records[index]
            try:
                if (index, part) not in topic.binary_parts:
                    serde.decode(getattr(record, part), part, record.headers)
            except ValueError as error:
                self._warn(
                    f"The seed keeps topics.{topic.name}.records[{index}].{part} unchanged, because it has a schema "
                    f"ID. {error}. Write the decoded data instead, without an ID in a header."
                )
                return

    def _describe(self, schema_id: int | str, subject: str) -> str:
        if schema_id in self._copied:
            return (
                f"the data has the schema ID {schema_id}, for which the registry does not have the schema in the "
                "seed's topic _schemas. Use a new cluster, with an empty data directory if it has one"
            )
        return (
            f"the data has the schema ID {schema_id}, which does not belong to the subject {subject}. Write the "
            "decoded data and its schema in the seed, or save the seed with `blumfeld clone SOURCE --records N "
            "--topic TOPIC --topic _schemas --save FILE`, as a user who may read _schemas"
        )

    def _encode_part(
        self, topic: SeedTopic, part: str, kept: Container[int], foreign: Mapping[int, int | str]
    ) -> list[Message]:
        """Return the records with encoded keys or values, except at the indexes in `kept`."""
        subject, records = f"{topic.name}-{part}", list(topic.records)
        encoder = Serde(self._client).encoder(subject)
        warnings: list[str] = []
        for index, record in enumerate(records):
            data = getattr(record, part)
            if data is None or index in kept or (index, part) in topic.binary_parts:
                continue
            try:
                encoded = encoder.encode(encoder.parse(data.decode()), warnings.append)
            except ValueError as error:
                cause = self._describe(foreign[index], subject) if index in foreign else error
                raise ValueError(f"topics.{topic.name}.records[{index}].{part}: {cause}") from None
            records[index] = replace(record, key=encoded) if part == "key" else replace(record, value=encoded)
        if warnings:
            others = f", and {len(warnings) - 1} more" if len(warnings) > 1 else ""
            _log.warning("Seed topic %s, %s: %s%s", topic.name, part, warnings[0], others)
        return records
