"""Subject names and contexts.

A subject outside the default context is qualified, as in `:.staging:orders-value`. The name `:.staging:` stands for the
context itself in configs and modes, and the empty name stands for the whole registry. The global context
`:.__GLOBAL:` holds the settings that apply if no other scope has them.
"""

from __future__ import annotations

import re
from typing import Final

from blumfeld.registry.errors import Code, RegistryError

DEFAULT_CONTEXT: Final = "."
GLOBAL: Final = ""
GLOBAL_CONTEXT: Final = ":.__GLOBAL:"
ANY_CONTEXT: Final = ":*:"
MAX_SUBJECT_CHARS: Final = 1024
_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x1f\x7f-\x9f]")


def split(subject: str) -> tuple[str, str]:
    """Return the context and the unqualified name of a subject."""
    if not subject.startswith(":."):
        return DEFAULT_CONTEXT, subject
    context, _, name = subject[1:].partition(":")
    return context, name


def context_of(subject: str) -> str:
    """Return the context of a subject."""
    return split(subject)[0]


def qualify(subject: str, context: str = DEFAULT_CONTEXT) -> str:
    """Return a subject's name as it is stored, qualified with its context.

    `context` is used unless the subject's name already contains a context.
    """
    if subject.startswith(":."):
        context, subject = split(subject)
    return subject if context == DEFAULT_CONTEXT else f":{context}:{subject}"


def scopes_of(subject: str) -> list[str]:
    """Return the scopes whose config and mode apply to a subject, most specific first.

    A scope is the subject itself, its context, the whole registry, or the global context.
    """
    return list(dict.fromkeys([subject, qualify("", context_of(subject)), GLOBAL, GLOBAL_CONTEXT]))


def has_prefix(subject: str, prefix: str) -> bool:
    """Return whether a subject matches the `subjectPrefix` parameter.

    A prefix that starts with `:*:` matches subjects in all contexts. Any other prefix matches only subjects in the
    context that it names, or in the default context if it names none.
    """
    context, name = split(subject)
    if prefix.startswith(ANY_CONTEXT):
        return name.startswith(prefix.removeprefix(ANY_CONTEXT))
    prefix_context, name_prefix = split(prefix)
    return context == prefix_context and name.startswith(name_prefix)


def check_name(subject: str, *, allow_scope: bool = False) -> None:
    """Raise RegistryError if a subject name is empty, reserved, too long or has control characters.

    `allow_scope` permits an empty name, which stands for a context or the whole registry.
    """
    name = split(subject)[1]
    is_reserved = name in ("__GLOBAL", "__EMPTY") or name.startswith((ANY_CONTEXT, ":."))
    is_malformed = len(subject) > MAX_SUBJECT_CHARS or _CONTROL_CHARACTER.search(subject)
    if is_reserved or is_malformed or not (name or allow_scope):
        raise RegistryError(
            Code.INVALID_SUBJECT,
            f"The subject name {subject[:100]!r} is invalid. Use 1 to {MAX_SUBJECT_CHARS} characters, no control"
            " characters, and at most one context prefix. The names __GLOBAL and __EMPTY are reserved.",
        )
