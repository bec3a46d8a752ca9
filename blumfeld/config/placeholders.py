"""The syntax of config provider placeholders: `${provider:key}` and `${provider:path:key}` (KIP-421).

`launch/settings/providers.py` resolves them. This module decides which unresolved ones are errors, and does no I/O.

Invariant: in a known static property or a sensitive dynamic config, a placeholder is never accepted as literal text if
it makes up a whole password, or if its provider has a conventional name such as `env` or `file` (`USUAL_NAMES`).
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

PROVIDERS: Final = "config.providers"
_PACKAGE: Final = "org.apache.kafka.common.config.provider."
ENV: Final = f"{_PACKAGE}EnvVarConfigProvider"
FILE: Final = f"{_PACKAGE}FileConfigProvider"
DIRECTORY: Final = f"{_PACKAGE}DirectoryConfigProvider"
USUAL_NAMES: Final = {"env": ENV, "file": FILE, "dir": DIRECTORY, "directory": DIRECTORY}
"""The conventional names of Apache Kafka's config providers, mapped to their classes."""

_BRACES: Final = r"\$\{([^}]*)(\}|\Z)"
"""The pattern of a placeholder. It also matches an unclosed `${`, which keeps the search linear."""
_WHOLE_VALUE: Final = (("", ""), ('"', '"'), ("'", "'"), ("=", "]"), ("=", ","))
"""The pairs of characters that can enclose a password in a property, JAAS option or SCRAM credential."""


class Placeholder(NamedTuple):
    """One placeholder and its position in a property value."""

    provider: str
    path: str
    key: str
    start: int
    end: int


def find_placeholders(text: str) -> Iterator[Placeholder]:
    """Yield the placeholders in a property value, from left to right."""
    for match in re.finditer(_BRACES, text):
        provider, *rest = match[1].split(":", 2)
        if rest and match[2]:
            yield Placeholder(provider, rest[0] if len(rest) > 1 else "", rest[-1], match.start(), match.end())


def is_intended(placeholder: Placeholder, text: str) -> bool:
    """Return whether a `${a:b}` in `text` is meant as a config provider placeholder.

    The result is true if the placeholder names a conventional provider, such as `env` or `file`, or makes up an entire
    value. Any other `${a:b}` may be an accidental part of a randomly generated password.
    """
    before, after = text[placeholder.start - 1 : placeholder.start], text[placeholder.end : placeholder.end + 1]
    before, after = before.strip(), after.strip()
    return placeholder.provider in USUAL_NAMES or (before, after) in _WHOLE_VALUE
