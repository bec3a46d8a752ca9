"""Suggest existing names in the failure message for a topic or group that does not exist."""

from __future__ import annotations

from collections.abc import Sequence
from difflib import get_close_matches


def unknown_topic_message(topic: str, names: Sequence[str]) -> str:
    """Return the message for a missing topic, given the names of the existing topics."""
    close = get_close_matches(topic, names, n=3)
    if close:
        return f"no such topic; did you mean {' or '.join(close)}?"
    return (
        f"no such topic; existing topics: {', '.join(sorted(names)[:10])}"
        if names
        else "no such topic; the cluster has no topics"
    )


def unknown_group_hint(group: str, names: Sequence[str]) -> str:
    """Return the end of a failure message, which is empty if the group is among the existing `names`."""
    if group in names:
        return ""
    if close := get_close_matches(group, names, n=3):
        return f"; there is no group {group}: did you mean {' or '.join(close)}?"
    return f"; existing groups: {', '.join(sorted(names)[:10]) or 'none'}"
