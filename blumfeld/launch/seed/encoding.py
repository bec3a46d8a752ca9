"""Encoding of a seed's records with its schemas, and checks of the records that are already encoded.

An export has the schema IDs of its own registry, and the same ID can mean another schema in this one.

Invariant: encoded data loads without a warning only if its ID belongs to its topic's subject, or if the seed's copy of
`_schemas` and the registry agree on that ID. `blumfeld clone` has its own warning for schemas that it did not copy.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import replace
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


class SeedEncoder:
    """The encoder of one seed's records. The registry must already have the seed's schemas."""

    def __init__(self, client: RegistryClient, seed: Seed, warn: Callable[[str], None]) -> None:
        self._client = client
        self._warn = warn
        self._checks_only_copied = seed.has_reported_missing_schemas
        self._subjects = {schema.subject for schema in seed.schemas}
        self._copied = replay_schemas(seed.schemas_topic.records) if seed.schemas_topic else {}
        self._served_text = cache(partial(served_text, client))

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
            uses = list(schema_uses(topic.records, [part]))
            if self._checks_only_copied:
                uses = [use for use in uses if use.schema_id in self._copied]
            foreign = self._foreign_ids(subject, uses) if uses else {}
            if subject in self._subjects:
                kept = {use.position for use in uses} - foreign.keys()
                self._check_decodable(topic, part, sorted(kept))
                topic = replace(topic, records=self._encode_part(topic, part, kept, foreign))
            if foreign:
                first = min(foreign)
                self._warn(
                    f"The seed has {len(foreign)} {part}(s) in the topic {topic.name} that consumers may misread. In "
                    f"records[{first}], {self._describe(foreign[first], subject)}."
                )
        return topic

    def _foreign_ids(self, subject: str, uses: Sequence[SchemaUse]) -> dict[int, int | str]:
        """Return the schema IDs that may have another meaning in this registry, by the index of their record."""
        is_all_copied = all(use.schema_id in self._copied for use in uses)
        versions = [] if is_all_copied else self._client.all_versions(subject)
        own = {name for version in versions for name in (version.id, version.guid)}
        may_be_integers = not is_all_copied and not own and all(use.may_be_integer for use in uses)
        if may_be_integers and self._served_text(uses[0].schema_id) is None:
            return {}

        def is_valid(schema_id: int | str) -> bool:
            if copied := self._copied.get(schema_id):
                return self._served_text(schema_id, copied.subject) == copied.content.text
            return schema_id in own

        return {use.position: use.schema_id for use in uses if not is_valid(use.schema_id)}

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
