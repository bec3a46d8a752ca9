"""Warn of an imported record whose schema ID may come from another registry, where it meant another schema.

Invariant: the check never refuses or changes a record, because a topic can use the schemas of any subject.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.env.printable import join_first, warn
from blumfeld.schemas.registry_client import RegistryClient, RegistryError
from blumfeld.schemas.wire_format import read_frame

if TYPE_CHECKING:
    from blumfeld.client.producing import Message
    from blumfeld.schemas.serde import Encoder

TIMEOUT_S: Final = 3.0


class SubjectCheck:
    """The check of the IDs that `blumfeld produce --json` sends. It ends at its first warning or failed request."""

    def __init__(self, registry: RegistryClient, topic: str) -> None:
        self._registry = registry
        self._topic = topic
        self._checked: set[tuple[str, int]] = set()
        self._has_ended = False

    def check(self, message: Message, encoders: Mapping[str, Encoder]) -> None:
        """Check those of the key and the value that have an encoder. A GUID needs no check, as it is never reused."""
        for part, encoder in encoders.items():
            frame = None if self._has_ended else read_frame(getattr(message, part), part, message.headers)
            if frame is None or isinstance(frame.schema_id, str) or frame.schema_id == encoder.schema.id:
                continue
            if (part, frame.schema_id) not in self._checked:
                self._checked.add((part, frame.schema_id))
                self._look_up(part, frame.schema_id)

    def _look_up(self, part: str, schema_id: int) -> None:
        subject, registry = f"{self._topic}-{part}", self._registry.with_timeout(TIMEOUT_S)
        try:
            subjects = registry.request("GET", "schemas", "ids", schema_id, "subjects", deleted=True)
        except RegistryError as error:
            subjects = [] if error.is_not_found else None
        if not isinstance(subjects, list):
            self._has_ended = True
        elif subject not in subjects:
            self._has_ended = True
            owner = f"{join_first(subjects, 3)} and not to {subject}" if subjects else "no subject"
            warn(
                f"a {part} is sent with the schema ID {schema_id}, which belongs to {owner}. If it was written with "
                "another registry, consumers will misread it: export it with `consume --json --registry` and that "
                f"registry's URL, and produce it with --{part}-schema."
            )
