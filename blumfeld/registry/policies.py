"""The `compatibilityPolicy` config, which selects the incompatibilities that reject a new schema."""

from __future__ import annotations

from typing import Final

from blumfeld.schemas.limits import MAX_MESSAGES
from blumfeld.schemas.schema import Schema

POLICIES: Final = ("STRICT", "LENIENT")
_UNDECLARED_PROPERTY_ENDINGS: Final = (
    'Adding a property is compatible if the writer\'s schema sets "additionalProperties": false.',
    "is allowed by the writer's schema, but not by the reader's.",
    "but the writer's schema allows additional properties.",
)


def violations(reader: Schema, writer: Schema, policy: str) -> list[str]:
    """Return the reasons why `reader` cannot read data written with `writer`.

    LENIENT ignores the JSON properties that one of the schemas does not declare. A list of reasons that reached its
    limit may lack other reasons, so nothing is ignored then.
    """
    reasons = reader.incompatibilities(writer)
    if policy != "LENIENT" or reader.schema_type != "JSON" or len(reasons) >= MAX_MESSAGES:
        return reasons
    return [reason for reason in reasons if not reason.endswith(_UNDECLARED_PROPERTY_ENDINGS)]
