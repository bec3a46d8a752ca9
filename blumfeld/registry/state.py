"""The registry's state, which results from applying the records of `_schemas` in order.

Invariants:
- Only `apply` changes subjects, configs and modes. The same code runs for live records and on replay.
- Applying a record parses no schema. After compaction, a schema can precede the versions that it references.
- The highest ID of a context never decreases.
- A retired schema belongs to no listed subject, so it affects neither compatibility checks nor registrations.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from typing import Any, Generic, TypeVar

from blumfeld.registry import records
from blumfeld.registry.model import Content, Version, field_of
from blumfeld.registry.records import Key, Record
from blumfeld.registry.subjects import GLOBAL, GLOBAL_CONTEXT, context_of, qualify, scopes_of, split

K = TypeVar("K", bound=Hashable)


class Index(Generic[K]):
    """An index of schema versions by one attribute, such as the schema ID. It includes soft-deleted versions."""

    def __init__(self) -> None:
        self._versions: dict[K, dict[tuple[str, int], Version]] = {}

    def get(self, value: K) -> list[Version]:
        """Return all schema versions that are indexed under this value."""
        return list(self._versions.get(value, {}).values())

    def first(self, value: K) -> Version | None:
        """Return one of the schema versions that are indexed under this value, or None if there is none."""
        return next(iter(self._versions.get(value, {}).values()), None)

    def add(self, value: K, version: Version) -> None:
        """Add a schema version to the index under a value."""
        self._versions.setdefault(value, {})[version.subject, version.version] = version

    def remove(self, value: K, version: Version) -> None:
        """Remove a schema version from the index entry of a value."""
        versions = self._versions.get(value, {})
        versions.pop((version.subject, version.version), None)
        if not versions:
            self._versions.pop(value, None)


class State:
    """The subjects, configs and modes of a registry.

    Args:
        default_level: The compatibility level that applies if no config sets one.
        highest_ids: The highest schema ID of each context before the state was rebuilt. Clients cache IDs, so an ID
            must not be reused even if the `_schemas` topic was deleted or truncated.
    """

    def __init__(self, default_level: str = "BACKWARD", highest_ids: Mapping[str, int] | None = None) -> None:
        self.default_level = default_level
        self.cluster_id = ""
        """The ID of the Kafka cluster from which the records were read."""
        self.topic: dict[str, str] = {}
        """The name and ID of the topic from which the records were read."""
        self.highest_ids = dict(highest_ids or {})
        self.subjects: dict[str, dict[int, Version]] = {}
        self.configs: dict[str, dict[str, Any]] = {}
        self.modes: dict[str, str] = {}
        self.contexts: set[str] = set()
        self.by_id: Index[tuple[str, int]] = Index()
        self.by_content: Index[tuple[str, Content]] = Index()
        """The schema versions by (context, schema content)."""
        self.by_guid: Index[str] = Index()
        self.by_reference: Index[tuple[str, int]] = Index()
        """For each (subject, version), the schema versions that reference it."""
        self.retired: dict[tuple[str, int], Version] = {}
        """The schemas that disappeared with an earlier `_schemas` topic but still resolve, by (context, schema ID)."""
        self._unlisted: dict[str, Version] = {}
        """The schemas that retired schemas may reference, each as version 1 of a subject of its own."""
        self._key_bytes: dict[Key, tuple[bytes, ...]] = {}

    def retire_missing(self, previous: State) -> None:
        """Keep the schema IDs of `previous` resolvable if this state does not have them.

        A later schema can take the subject and version that a retired schema references. Each reference is therefore
        redirected to an unlisted subject, which holds the schema that it originally referred to.
        """
        self._unlisted = dict(previous._unlisted)
        candidates = dict(previous.retired)
        for versions in previous.subjects.values():
            for version in versions.values():
                context = context_of(version.subject)
                references = []
                for reference in version.content.references:
                    target = previous.find(qualify(reference.subject, context), reference.version)
                    references.append(
                        reference if target is None else reference._replace(subject=_unlisted_name(target), version=1)
                    )
                content = version.content._replace(references=tuple(references))
                retired = version._replace(subject=_unlisted_name(version), version=1, content=content, deleted=False)
                candidates[context, version.id] = self._unlisted[retired.subject] = retired
        self.retired = {key: version for key, version in candidates.items() if self.by_id.first(key) is None}

    def find(self, subject: str, number: int) -> Version | None:
        """Return one version of a subject, even if it is soft-deleted or the subject is unlisted."""
        found = self.subjects.get(subject, {}).get(number)
        return self._unlisted.get(subject) if found is None and number == 1 else found

    def versions(self, subject: str, *, deleted: bool = False) -> list[Version]:
        """Return a subject's versions in ascending order, including soft-deleted versions if `deleted` is true."""
        found = self.subjects.get(subject, {})
        return [found[number] for number in sorted(found) if deleted or not found[number].deleted]

    def config(self, subject: str) -> dict[str, Any]:
        """Return a subject's effective config. Each field comes from the most specific scope that sets it."""
        config: dict[str, Any] = {"compatibilityLevel": self.default_level}
        for scope in reversed(scopes_of(subject)):
            config |= self.configs.get(scope, {})
        return config

    def mode(self, subject: str) -> str:
        """Return a subject's effective mode."""
        if "READONLY_OVERRIDE" in (self.modes.get(GLOBAL), self.modes.get(GLOBAL_CONTEXT)):
            return "READONLY_OVERRIDE"
        return next((self.modes[scope] for scope in scopes_of(subject) if scope in self.modes), "READWRITE")

    def tombstones(self, key: Key) -> list[Record]:
        """Return the tombstones that delete `key` from the `_schemas` topic.

        The topic can hold the same key as different byte strings, because other schema registries order a key's JSON
        fields differently. Each of those byte strings needs its own tombstone.
        """
        return [Record(data, None) for data in self._key_bytes.get(key, ())]

    def apply(self, record: Record, timestamp_ms: int = 0) -> None:
        """Update the state with one record of the `_schemas` topic.

        Records with an unknown key type are ignored. A malformed record raises ValueError and changes nothing.
        """
        key = Key.decode(record.key)
        value = records.decode_object(record.value) if record.value else None  # Karapace's tombstones are empty
        if value is None:
            self._delete(key)
        else:
            self._put(key, value, timestamp_ms)
        spellings = tuple(data for data in self._key_bytes.pop(key, ()) if data != record.key)
        if value is not None:
            spellings += (record.key,)
        if spellings:
            self._key_bytes[key] = spellings

    def _put(self, key: Key, value: dict[str, Any], timestamp_ms: int) -> None:
        subject = key.subject
        match key.keytype:
            case records.SCHEMA:
                self._add(_decode_version(key, value, timestamp_ms))
            case records.CONFIG:
                for name in ("compatibilityLevel", "compatibilityGroup", "compatibilityPolicy", "alias"):
                    field_of(value, name, str)
                self.configs[subject] = {k: v for k, v in value.items() if v is not None and k not in _NOT_CONFIGS}
            case records.MODE:
                self.modes[subject] = field_of(value, "mode", str) or "READWRITE"
            case records.DELETE_SUBJECT:
                last = field_of(value, "version", int) or 0
                for version in self.versions(subject):
                    if version.version <= last:
                        self._add(version._replace(deleted=True))
            case records.CLEAR_SUBJECT:
                for name in self.subjects_in(subject):
                    for version in self.versions(name, deleted=True):
                        if version.deleted:
                            self._remove(name, version.version)
            case records.CONTEXT:
                self.contexts.add(subject)
            case records.NOOP if split(subject)[1] == records.HIGHEST_ID_SUBJECT:
                self._use_id(context_of(subject), field_of(value, "highestId", int) or 0)

    def _delete(self, key: Key) -> None:
        match key.keytype:
            case records.SCHEMA:
                self._remove(key.subject, key.version)
            case records.CONFIG:
                self.configs.pop(key.subject, None)
            case records.MODE:
                self.modes.pop(key.subject, None)
            case records.CONTEXT:
                self.contexts.discard(key.subject)

    def subjects_in(self, scope: str) -> list[str]:
        """Return the stored subjects in `scope`, which names either one subject or a whole context."""
        context, name = split(scope)
        if name:
            return [scope] if scope in self.subjects else []
        return [subject for subject in self.subjects if context_of(subject) == context]

    def _use_id(self, context: str, schema_id: int) -> None:
        self.highest_ids[context] = max(self.highest_ids.get(context, 0), schema_id)

    def _add(self, version: Version) -> None:
        self._remove(version.subject, version.version)
        self.subjects.setdefault(version.subject, {})[version.version] = version
        self._use_id(context_of(version.subject), version.id)
        self.retired.pop((context_of(version.subject), version.id), None)
        for index, value in self._index_entries(version):
            index.add(value, version)

    def _remove(self, subject: str, number: int) -> None:
        version = self.subjects.get(subject, {}).pop(number, None)
        if version is None:
            return
        if not self.subjects[subject]:
            del self.subjects[subject]
        for index, value in self._index_entries(version):
            index.remove(value, version)

    def _index_entries(self, version: Version) -> list[tuple[Index[Any], Hashable]]:
        context = context_of(version.subject)
        return [
            (self.by_id, (context, version.id)),
            (self.by_content, (context, version.content)),
            (self.by_guid, version.guid),
            *((self.by_reference, (qualify(r.subject, context), r.version)) for r in version.content.references),
        ]


def _unlisted_name(version: Version) -> str:
    return qualify(f"__blumfeld_retired_{version.id}", context_of(version.subject))


_NOT_CONFIGS = ("subject", "offset", "ts")
"""The fields of a CONFIG record's value that are bookkeeping data rather than settings."""


def _decode_version(key: Key, value: Mapping[str, Any], timestamp_ms: int) -> Version:
    schema_id = field_of(value, "id", int)
    if schema_id is None or not key.subject or key.version < 1:
        raise ValueError("a schema needs a subject, a version and an ID")
    content = Content.from_json(value)
    guid = field_of(value, "guid", str) or content.guid()
    return Version(key.subject, key.version, schema_id, guid, content, bool(value.get("deleted")), timestamp_ms)
