"""The schema registry's read-only operations.

They do no I/O, and raise RegistryError, InvalidSchemaError or `analysis.Pending`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from blumfeld.registry.analysis import Canonicalize, Compare, Match, Render, Results, Source
from blumfeld.registry.errors import Code, RegistryError
from blumfeld.registry.model import LATEST, Content, Version
from blumfeld.registry.references import pin, require_live, resolve
from blumfeld.registry.subjects import DEFAULT_CONTEXT, GLOBAL, context_of, has_prefix, qualify, split
from blumfeld.schemas.errors import InvalidSchemaError

if TYPE_CHECKING:
    from blumfeld.registry.state import State

_FORMATS: Final = {"serialized": "PROTOBUF", "resolved": "AVRO"}
"""The schema type to which each value of the `format` parameter applies."""


class Candidate(NamedTuple):
    """A schema submitted by a client, together with its subject and the request's `normalize` parameter."""

    subject: str
    content: Content
    normalize: bool = False
    has_metadata: bool = False
    """Whether the request has a `metadata` object, which may be empty."""


def subjects(state: State, prefix: str, *, deleted: bool = False) -> list[str]:
    """Return the sorted subjects that match a prefix, including soft-deleted subjects if `deleted` is true."""
    return sorted(
        subject
        for subject, versions in state.subjects.items()
        if has_prefix(subject, prefix) and (deleted or not all(version.deleted for version in versions.values()))
    )


def contexts(state: State) -> list[str]:
    """Return the sorted names of all contexts."""
    return sorted({DEFAULT_CONTEXT, *state.contexts, *map(context_of, state.subjects)})


def versions(state: State, subject: str, *, deleted: bool = False) -> list[Version]:
    """Return the schema versions of a subject. Raises RegistryError if the subject does not exist."""
    found = state.versions(subject, deleted=deleted)
    if not found:
        raise RegistryError(Code.SUBJECT_NOT_FOUND, f"Subject '{subject}' not found.")
    return found


def version(state: State, subject: str, number: int, *, deleted: bool = False) -> Version:
    """Return one version of a subject. `number` may be LATEST."""
    found = state.find(subject, number)
    if found is not None and (deleted or not found.deleted):
        return found
    existing = versions(state, subject, deleted=deleted)
    if number != LATEST:
        raise RegistryError(Code.VERSION_NOT_FOUND, f"Version {number} of subject '{subject}' not found.")
    return existing[-1]


def by_id(state: State, schema_id: int, hint: str) -> Version:
    """Return a schema version that has the given schema ID. Raises RegistryError if there is none.

    `hint` is a subject name, optionally prefixed with a schema context. The ID is looked up in that context first. If
    that is the default context and the ID is not found, the search continues in the other contexts, but only in
    subjects that have the name in `hint`.
    """
    context, name = split(hint)
    hinted = [found for found in state.subjects.get(hint, {}).values() if found.id == schema_id]
    if hinted:
        return _preferred(hinted)
    found = state.by_id.first((context, schema_id)) or state.retired.get((context, schema_id))
    if found is not None:
        return found
    if name and context == DEFAULT_CONTEXT:
        for other in sorted(state.highest_ids):
            for user in state.by_id.get((other, schema_id)):
                if user.subject == qualify(name, other):
                    return user
    raise RegistryError(Code.SCHEMA_NOT_FOUND, f"Schema {schema_id} not found.")


def _preferred(found: Sequence[Version]) -> Version:
    return max(found, key=lambda match: (not match.deleted, match.version))


def users_of_id(state: State, schema_id: int, hint: str, *, deleted: bool) -> list[Version]:
    """Return all schema versions that have this schema ID, sorted by subject and version."""
    context = context_of(by_id(state, schema_id, hint).subject)
    return sorted(user for user in state.by_id.get((context, schema_id)) if deleted or not user.deleted)


def by_guid(state: State, guid: str) -> Version:
    """Return a schema version that has this GUID, from any context."""
    retired = (found for found in reversed(state.retired.values()) if found.guid == guid.lower())
    found = state.by_guid.first(guid.lower()) or next(retired, None)
    if found is None:
        raise RegistryError(Code.SCHEMA_NOT_FOUND, f"Schema {guid} not found.")
    return found


def by_metadata(state: State, subject: str, properties: Mapping[str, str], *, deleted: bool) -> Version:
    """Return the latest schema version of a subject whose metadata contains all of the given `properties`."""
    for found in reversed(versions(state, subject, deleted=deleted)):
        if properties.items() <= found.content.properties.items():
            return found
    raise RegistryError(
        Code.SCHEMA_NOT_FOUND, f"No version of subject '{subject}' has the requested metadata properties."
    )


def referrers(state: State, target: Version, *, deleted: bool) -> list[Version]:
    """Return the schema versions that reference the given version, including soft-deleted ones if `deleted` is true."""
    return [found for found in state.by_reference.get((target.subject, target.version)) if deleted or not found.deleted]


def formatted(state: State, results: Results, found: Sequence[Version], format_name: str) -> Sequence[Version]:
    """Return schema versions with their texts in the format that the request asks for.

    The format `serialized` converts Protobuf schemas to base64 descriptors, and `resolved` inlines the referenced types
    of Avro schemas. All other texts stay unchanged.
    """
    format_name = format_name.lower()
    if format_name not in _FORMATS:
        return found
    sources = tuple(
        (index, resolve(state, item.subject, item.content))
        for index, item in enumerate(found)
        if item.content.schema_type == _FORMATS[format_name]
    )
    texts = results.get(Render(stored=sources, format_name=format_name)) if sources else {}
    return [
        item._replace(content=item.content._replace(text=texts.get(index, item.content.text)))
        for index, item in enumerate(found)
    ]


def look_up(state: State, results: Results, candidate: Candidate, *, deleted: bool) -> Version:
    """Return the version under which a schema is registered in a subject."""
    versions(state, candidate.subject, deleted=deleted)
    found = identify(state, results, candidate, deleted=deleted)[1]
    if not found:
        raise RegistryError(Code.SCHEMA_NOT_FOUND, f"Schema not found in subject '{candidate.subject}'.")
    return _preferred(found)


def is_normalized(state: State, candidate: Candidate) -> bool:
    """Return whether the request or the subject's config asks for normalization."""
    return candidate.normalize or state.config(candidate.subject).get("normalize") is True


def identify(
    state: State, results: Results, candidate: Candidate, *, deleted: bool = True
) -> tuple[Content, list[Version]]:
    """Find the versions under which a submitted schema is already registered in its subject.

    Return the schema's canonical form, with any inherited metadata, and those versions. Soft-deleted versions are
    included if `deleted` is true. The closest match wins, so a repeated request finds the version that it created.
    """
    subject = candidate.subject
    submitted = pin(state, subject, candidate.content)
    content = submitted._replace(metadata=_metadata(state, candidate))
    stored = [
        found
        for found in state.versions(subject, deleted=deleted)
        if (found.content.schema_type, found.content.rule_set) == (content.schema_type, content.rule_set)
    ]
    groups = [[found for found in stored if found.content.metadata == submitted.metadata]]
    if not candidate.has_metadata:
        groups.append([f for f in stored if f.content.metadata and f.content.inheritable_metadata == content.metadata])
    matches = [found for found in groups[0] if found.content == submitted]
    if any(not found.deleted for found in matches):
        return submitted, matches
    source = resolve(state, subject, content)
    job = Canonicalize(source, normalize=is_normalized(state, candidate))
    try:
        text = results.get(job)
    except InvalidSchemaError:
        if content.schema_type != "AVRO":
            raise
        text = results.get(replace(job, lenient=True))  # `require_valid` rejects it if it is new
    content, matches = content._replace(text=text), []
    for group in groups:
        if all(found.deleted for found in matches):
            matches = _matches(state, results, job, content, group) + matches
    return content, matches


def _metadata(state: State, candidate: Candidate) -> str:
    """Return the metadata of a request or, if it has none and is not an import, that of the latest version."""
    live = state.versions(candidate.subject)
    if candidate.has_metadata or not live or state.mode(candidate.subject) == "IMPORT":
        return candidate.content.metadata
    return live[-1].content.inheritable_metadata


def _matches(
    state: State, results: Results, job: Canonicalize, content: Content, stored: Sequence[Version]
) -> list[Version]:
    """Return the versions in `stored` that have the schema `content`, which is the result of `job`."""
    comparable = frozenset if job.normalize else tuple  # normalization ignores the order of the references
    similar = [found for found in stored if comparable(found.content.references) == comparable(content.references)]
    matches = [found for found in similar if found.content.text in (content.text, job.source.text)]
    if any(not found.deleted for found in matches):
        return matches
    sources = {found.version: job.source._replace(text=found.content.text) for found in similar}
    if content.schema_type == "AVRO" and not content.references:  # Java's serializer inlines the referenced types
        for found in stored:
            if found.content.references:
                with suppress(InvalidSchemaError):  # a referenced version is missing
                    sources[found.version] = resolve(state, found.subject, found.content)
    if not sources:
        return []
    numbers = set(results.get(Match(job.source._replace(text=content.text), tuple(sources.items()), job.normalize)))
    return [found for found in stored if found.version in numbers]


def require_valid(state: State, results: Results, candidate: Candidate, content: Content) -> None:
    """Raise InvalidSchemaError if a new schema is invalid, unless its subject skips validation."""
    subject = candidate.subject
    if state.mode(subject) != "IMPORT" and state.config(subject).get("validateNewSchemas") is not False:
        source = resolve(state, subject, content._replace(text=candidate.content.text))
        results.get(Canonicalize(source, normalize=is_normalized(state, candidate)))


def check_compatibility(state: State, results: Results, candidate: Candidate, number: int | None) -> list[str]:
    """Return the incompatibilities of a submitted schema with the version `number` of its subject.

    If `number` is None, check the schema against the same versions that a registration would check.
    """
    subject = candidate.subject
    earlier = state.versions(subject)
    if earlier and number is not None:
        earlier = [version(state, subject, number)]
    try:
        content, matches = identify(state, results, candidate)
        if number is None and any(not found.deleted for found in matches):
            return []
        if not matches:
            require_valid(state, results, candidate, content)
        require_live(state, subject, content)
        return incompatibilities(state, results, subject, content, earlier)
    except InvalidSchemaError as error:
        return [f"Invalid schema: {error}"]


def incompatibilities(
    state: State, results: Results, subject: str, content: Content, earlier: Sequence[Version]
) -> list[str]:
    """Return the reasons why a new schema violates a subject's compatibility level.

    The schema is checked against the subject's earlier versions.
    """
    config = state.config(subject)
    level, policy = config["compatibilityLevel"], config.get("compatibilityPolicy", "STRICT")
    if group := config.get("compatibilityGroup"):
        earlier = [found for found in earlier if found.content.properties.get(group) == content.properties.get(group)]
    if level == "NONE" or not earlier:
        return []
    stored: list[tuple[int, Source]] = [
        (found.version, resolve(state, subject, found.content))
        for found in (earlier if level.endswith("_TRANSITIVE") else earlier[-1:])
    ]
    return results.get(Compare(resolve(state, subject, content), tuple(stored), level, policy))


def own_config(state: State, scope: str) -> dict[str, Any]:
    """Return the config that is set directly on a subject or context, without inherited values.

    Raises RegistryError if none is set. For the global scope, return the global config with its defaults.
    """
    if scope == GLOBAL:
        return state.config(scope)
    if scope not in state.configs:
        raise RegistryError(Code.CONFIG_NOT_FOUND, f"Subject '{scope}' has no config of its own.")
    return state.configs[scope]


def own_mode(state: State, scope: str) -> str:
    """Return the mode that is set directly on a subject or context.

    Raises RegistryError if none is set. For the global scope, return the inherited mode instead.
    """
    if scope == GLOBAL:
        return state.modes.get(GLOBAL) or state.mode(GLOBAL)
    if scope not in state.modes:
        raise RegistryError(Code.MODE_NOT_FOUND, f"Subject '{scope}' has no mode of its own.")
    return state.modes[scope]
