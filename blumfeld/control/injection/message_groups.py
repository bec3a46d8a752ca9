"""Find the group IDs in any request. This module does no I/O."""

from __future__ import annotations

from typing import Any, Final

from blumfeld.protocol.keys import ApiKey, request_class

_GROUP_KEY_TYPE: Final = 0
_LIST_FIELDS: Final = ("groups", "group_ids", "groups_names")


def can_name_group(key: ApiKey) -> bool:
    """Return whether the requests of an API can contain a group ID."""
    fields = request_class(key).fields
    return key is ApiKey.FIND_COORDINATOR or any(field.name in ("group_id", *_LIST_FIELDS) for field in fields)


def request_groups(request: Any) -> list[str]:
    """Return the group IDs that a request names."""
    if request.KEY is ApiKey.FIND_COORDINATOR:
        return [request.key, *request.coordinator_keys] if request.key_type == _GROUP_KEY_TYPE else []
    entries = [request, *(entry for name in _LIST_FIELDS for entry in getattr(request, name, None) or ())]
    found = (entry if isinstance(entry, str) else getattr(entry, "group_id", None) for entry in entries)
    return [group for group in found if group]
