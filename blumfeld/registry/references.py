"""Resolve the references of a schema among the stored versions. References are never fetched from anywhere else."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.registry.analysis import Source
from blumfeld.registry.model import LATEST, Content, Reference, Version
from blumfeld.registry.subjects import context_of, qualify
from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.limits import MAX_REFERENCE_DEPTH, MAX_REFERENCES

if TYPE_CHECKING:
    from blumfeld.registry.state import State


def pin(state: State, subject: str, content: Content) -> Content:
    """Pin a schema's references to fixed versions, and return the updated content.

    In each reference, version -1 (latest) is replaced by the referenced subject's latest version number. Raises
    InvalidSchemaError if the schema has too many references.
    """
    if len(content.references) > MAX_REFERENCES:
        raise _too_many()
    pinned = []
    for reference in content.references:
        is_latest = reference.version == LATEST
        versions = state.versions(qualify(reference.subject, context_of(subject))) if is_latest else []
        pinned.append(reference._replace(version=versions[-1].version) if versions else reference)
    return content._replace(references=tuple(pinned))


def require_live(state: State, subject: str, content: Content) -> None:
    """Raise InvalidSchemaError if a schema directly references a version that is missing or soft-deleted."""
    for reference in content.references:
        if _target(state, subject, reference).deleted:
            raise _missing(reference)


def resolve(state: State, subject: str, content: Content) -> Source:
    """Return a schema's text together with the texts of all its direct and indirect references.

    Raises InvalidSchemaError if a reference is missing or a limit is exceeded.
    """
    texts: dict[str, str] = {}
    depths: dict[str, int] = {}

    def visit(referrer: str, references: tuple[Reference, ...], depth: int) -> int:
        """Collect the given schema references recursively, and return the length of the longest reference chain."""
        longest = 0
        for reference in references:
            target = _target(state, referrer, reference)
            if reference.name not in depths:
                if len(depths) >= MAX_REFERENCES:
                    raise _too_many()
                depths[reference.name] = 1  # also ends a cycle, which deletes and imports can create
                if depth < MAX_REFERENCE_DEPTH:
                    depths[reference.name] += visit(target.subject, target.content.references, depth + 1)
                texts[reference.name] = target.content.text
            longest = max(longest, depths[reference.name])
            if depth + longest > MAX_REFERENCE_DEPTH:
                raise InvalidSchemaError(f"A chain of references exceeds the depth limit of {MAX_REFERENCE_DEPTH}.")
        return longest

    visit(subject, content.references, 0)
    return Source(content.schema_type, content.text, tuple(texts.items()))


def _target(state: State, referrer: str, reference: Reference) -> Version:
    target = state.find(qualify(reference.subject, context_of(referrer)), reference.version)
    if target is None:
        raise _missing(reference)
    return target


def _missing(reference: Reference) -> InvalidSchemaError:
    return InvalidSchemaError(
        f"The reference {reference.name[:200]!r} needs version {reference.version} of subject"
        f" {reference.subject[:200]!r}, which does not exist. Register the referenced schema first."
    )


def _too_many() -> InvalidSchemaError:
    return InvalidSchemaError(f"The schema exceeds the limit of {MAX_REFERENCES} direct and indirect references.")
