"""Generate names that are unique across all tests, processes and machines that share a cluster."""

from __future__ import annotations

import secrets

from blumfeld.testing.helpers.enums import without_enums
from blumfeld.testing.helpers.owners import owners

collectors: dict[object, set[str]] = {}
"""The sets to which each name that a test generates is added, by their reader."""


def unique_name(prefix: str = "t") -> str:
    """Return a unique name for a topic, group or transactional ID.

    Args:
        prefix: The start of the name.

    Returns:
        The prefix, a hyphen and 12 random hexadecimal digits.
    """
    name = f"{without_enums(prefix)}-{secrets.token_hex(6)}"
    if not owners.is_in_fixture:
        for names in list(collectors.values()):
            names.add(name)
    return name
