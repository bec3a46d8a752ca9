"""The schema registry's write operations.

Each operation returns the records to append to the `_schemas` topic. The registry's state changes only when those
records are applied. The operations do no I/O, and raise RegistryError, InvalidSchemaError or `analysis.Pending`.

Invariants:
- A generated schema ID exceeds every ID ever used in its context (a namespace of subjects and IDs). A permanent delete
  therefore also appends a record of the context's highest ID.
- A version cannot be deleted while a live version references it, unless both are deleted together with their subject.
  A soft-deleted version also prevents a permanent delete, because its ID must still resolve.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from blumfeld.registry import queries, records
from blumfeld.registry.errors import Code, RegistryError
from blumfeld.registry.model import LATEST, MAX_INT, Content, Version
from blumfeld.registry.records import Key, Record
from blumfeld.registry.references import require_live
from blumfeld.registry.subjects import DEFAULT_CONTEXT, GLOBAL_CONTEXT, check_name, context_of, qualify, split

if TYPE_CHECKING:
    from blumfeld.registry.analysis import Results
    from blumfeld.registry.state import State

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Decision(Generic[T]):
    """The outcome of a registry change: the records to append atomically, and the result to return afterwards."""

    records: Sequence[Record]
    result: T


def register(
    state: State,
    results: Results,
    candidate: queries.Candidate,
    schema_id: int | None = None,
    number: int | None = None,
) -> Decision[Version]:
    """Build the `_schemas` records that register a schema under a subject, and return them with the resulting version.

    If the schema is already registered, return no records and the existing version. `schema_id` and `number` are the
    schema ID and version that the request asks for, if any.
    """
    subject, context = candidate.subject, context_of(candidate.subject)
    check_name(subject)
    content, matches = queries.identify(state, results, candidate)
    for match in reversed(matches):
        if not match.deleted and schema_id in (None, match.id) and number in (None, match.version):
            return Decision((), match)
    _require_writable(state, subject)
    if not matches:
        queries.require_valid(state, results, candidate, content)
    require_live(state, subject, content)
    next_number = max(state.subjects.get(subject, ()), default=0) + 1
    if state.mode(subject) == "IMPORT":
        new = _imported_version(state, candidate, content, schema_id, number or next_number)
    else:
        if schema_id is not None:
            raise _not_permitted(f"Subject '{subject}' is not in IMPORT mode, so the request must not set a schema ID.")
        if number not in (None, next_number):
            raise RegistryError(
                Code.INVALID_SCHEMA,
                f"The next version of subject '{subject}' must be {next_number}, but the request specifies {number}.",
            )
        _require_compatible(state, results, subject, content)
        same = matches[-1] if matches else _in_another_subject(state, candidate, content)
        if same is None:
            new = Version(subject, next_number, state.highest_ids.get(context, 0) + 1, content.guid(), content)
        else:
            new = Version(subject, next_number, same.id, same.guid, same.content)
            require_live(state, subject, same.content)  # the request may have inlined its references
    if max(new.id, new.version) > MAX_INT:
        raise _not_permitted(
            f"The schema ID or version number would exceed the limit of {MAX_INT}. Register the schema in another "
            "context."
        )
    return Decision(_registration_records(state, new, matches), new)


def _in_another_subject(state: State, candidate: queries.Candidate, content: Content) -> Version | None:
    context = context_of(candidate.subject)
    found = state.by_content.first((context, content))
    if found is None and not queries.is_normalized(state, candidate):
        # Another registry may have stored the submitted text, which is not canonical.
        return state.by_content.first((context, content._replace(text=candidate.content.text)))
    return found


def _imported_version(
    state: State, candidate: queries.Candidate, content: Content, schema_id: int | None, number: int
) -> Version:
    subject = candidate.subject
    if schema_id is None:
        raise _not_permitted(f"Subject '{subject}' is in IMPORT mode, so the request must set a schema ID.")
    owner = state.by_id.first((context_of(subject), schema_id))
    if owner is not None and owner.content not in (content, candidate.content):
        raise _not_permitted(
            f"Cannot import the schema, because ID {schema_id} belongs to another schema. Import into an empty "
            "context instead."
        )
    existing = state.subjects.get(subject, {}).get(number)
    if existing is not None and existing.id != schema_id:
        raise _not_permitted(
            f"Version {number} of '{subject}' already has another schema. Delete that version permanently first."
        )
    if owner is not None:
        return Version(subject, number, schema_id, owner.guid, owner.content)
    return Version(subject, number, schema_id, content.guid(), content)


def _require_compatible(state: State, results: Results, subject: str, content: Content) -> None:
    if messages := queries.incompatibilities(state, results, subject, content, state.versions(subject)):
        level = state.config(subject)["compatibilityLevel"]
        raise RegistryError(
            Code.INCOMPATIBLE_SCHEMA,
            f"Schema being registered is incompatible with an earlier schema for subject '{subject}', whose"
            f" compatibility level is {level}. {' '.join(messages)}",
        )


def _registration_records(state: State, new: Version, matches: Sequence[Version]) -> list[Record]:
    """Return the `_schemas` records that store a new schema version.

    They include a tombstone for each earlier, soft-deleted version in `matches` that has the same schema ID, unless
    another schema references that version.
    """
    context = context_of(new.subject)
    appended = [] if context in (DEFAULT_CONTEXT, *state.contexts) else [records.context_record(context)]
    appended.append(records.schema_record(new))
    for old in matches:
        is_replaced = old.deleted and old.id == new.id and old.version < new.version
        if is_replaced and state.by_reference.first((old.subject, old.version)) is None:
            appended += state.tombstones(records.key_of(old))
    return appended


def delete_version(state: State, subject: str, number: int, *, permanent: bool) -> Decision[int]:
    """Build the `_schemas` records that delete one version of a subject, and return them with the version number.

    The version is soft-deleted unless `permanent` is set. A permanent delete requires an earlier soft delete.
    """
    found = queries.version(state, subject, number, deleted=permanent or number != LATEST)
    _require_writable(state, subject)
    name = f"Version {found.version} of subject '{subject}'"
    if found.deleted and not permanent:
        raise RegistryError(Code.VERSION_SOFT_DELETED, f"{name} is soft-deleted. Set permanent=true to remove it.")
    if permanent and not found.deleted:
        raise RegistryError(Code.VERSION_NOT_SOFT_DELETED, f"{name} must be soft-deleted before a permanent delete.")
    _require_unreferenced(state, [found], permanent=permanent)
    appended = _removal_records(state, [found]) if permanent else [records.schema_record(found._replace(deleted=True))]
    return Decision(appended, found.version)


def delete_subject(state: State, subject: str, *, permanent: bool) -> Decision[list[int]]:
    """Build the `_schemas` records that delete a subject, and return them with the deleted version numbers.

    The subject is soft-deleted unless `permanent` is set. A permanent delete requires an earlier soft delete, and also
    removes the subject's config and mode.
    """
    stored, live = queries.versions(state, subject, deleted=True), state.versions(subject)
    _require_writable(state, subject)
    name = f"Subject '{subject}'"
    if not live and not permanent:
        raise RegistryError(Code.SUBJECT_SOFT_DELETED, f"{name} is soft-deleted. Set permanent=true to remove it.")
    if live and permanent:
        raise RegistryError(Code.SUBJECT_NOT_SOFT_DELETED, f"{name} must be soft-deleted before a permanent delete.")
    _require_unreferenced(state, stored, permanent=permanent)
    if not permanent:
        record = records.subject_record(records.DELETE_SUBJECT, subject, {"version": stored[-1].version})
        return Decision([record], [found.version for found in live])
    appended = _removal_records(state, stored)
    for keytype in (records.DELETE_SUBJECT, records.CONFIG, records.MODE):
        appended += state.tombstones(Key(keytype, subject))
    return Decision(appended, [found.version for found in stored])


def _removal_records(state: State, versions: Sequence[Version]) -> list[Record]:
    context = context_of(versions[0].subject)
    tombstones = [record for found in versions for record in state.tombstones(records.key_of(found))]
    return [records.highest_id_record(context, state.highest_ids[context]), *tombstones]


def _require_unreferenced(state: State, versions: Sequence[Version], *, permanent: bool) -> None:
    """Raise RegistryError if another version references one of `versions`. With `permanent`, it may be soft-deleted."""
    deleted_together = {records.key_of(found) for found in versions}
    for found in versions:
        for referrer in queries.referrers(state, found, deleted=permanent):
            if records.key_of(referrer) not in deleted_together:
                raise RegistryError(
                    Code.REFERENCE_EXISTS,
                    f"Version {found.version} of subject '{found.subject}' is referenced by version "
                    f"{referrer.version} of subject '{referrer.subject}'. Delete the referencing version"
                    f"{' permanently' if permanent else ''} first.",
                )


def update_config(state: State, scope: str, changes: Mapping[str, Any]) -> Decision[None]:
    """Return the records that update the config of a subject, a context or the whole registry."""
    check_name(scope, allow_scope=True)
    _require_writable(state, scope)
    config = {**state.configs.get(scope, {}), **changes}
    return Decision([records.subject_record(records.CONFIG, scope, config)] if config else [], None)


def delete_config(state: State, scope: str) -> Decision[dict[str, Any]]:
    """Return the records that delete the config of a subject, a context or the whole registry.

    The deleted config is returned with the records.
    """
    config = queries.own_config(state, scope)
    _require_writable(state, scope)
    return Decision(state.tombstones(Key(records.CONFIG, scope)), config)


def set_mode(state: State, scope: str, mode: str, *, force: bool) -> Decision[None]:
    """Return the records that set the mode of a subject, a context or the whole registry."""
    check_name(scope, allow_scope=True)
    is_starting_import = mode == "IMPORT" and state.mode(scope) != "IMPORT"
    affected = state.subjects if scope == GLOBAL_CONTEXT else state.subjects_in(scope)
    if is_starting_import and not force and any(map(state.versions, affected)):
        raise _not_permitted(
            "Cannot enable IMPORT mode, because the subject, context or registry already has schemas. Set force=true "
            "to override."
        )
    return Decision([records.subject_record(records.MODE, scope, {"mode": mode})], None)


def delete_mode(state: State, scope: str, *, recursive: bool = False) -> Decision[str]:
    """Return the records that remove the mode of a subject, a context or the whole registry.

    With `recursive`, the subjects of a context lose their modes too. The removed mode is returned with the records.
    """
    context, name = split(scope)
    below = [other for other in state.modes if context_of(other) == context] if recursive and not name else []
    mode = state.mode(scope) if below else queries.own_mode(state, scope)
    scopes = dict.fromkeys([scope, *below])
    return Decision([record for other in scopes for record in state.tombstones(Key(records.MODE, other))], mode)


def delete_context(state: State, context: str) -> Decision[None]:
    """Return the records that remove an empty context from the list of contexts."""
    if context == DEFAULT_CONTEXT:
        raise _not_permitted("The default context cannot be deleted.")
    scope = qualify("", context)
    if state.subjects_in(scope):
        raise RegistryError(
            Code.CONTEXT_NOT_EMPTY, f"Context '{context}' is not empty. Delete its subjects permanently first."
        )
    _require_writable(state, scope)
    return Decision(state.tombstones(Key(records.CONTEXT, context)), None)


def _require_writable(state: State, scope: str) -> None:
    if state.mode(scope).startswith("READONLY"):
        name = f"Subject '{scope}'" if scope else "The registry"
        raise _not_permitted(f"{name} is in read-only mode. Set the mode to READWRITE before making changes.")


def _not_permitted(message: str) -> RegistryError:
    return RegistryError(Code.OPERATION_NOT_PERMITTED, message)
