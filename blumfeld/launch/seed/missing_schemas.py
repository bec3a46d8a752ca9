"""Add the source's schemas to a clone, or warn that its encoded records lack them.

Invariant: a `_schemas` that the user has not named never makes a clone fail. It is copied only if a record needs it,
because its subjects restrict the schemas that can be registered in the clone. Its modes are left out, because they
can forbid every registration.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.client.admin.gap_list import first_names
from blumfeld.client.errors import ClientError, NodeConnectionError, is_denied
from blumfeld.env.printable import warn
from blumfeld.launch.seed.copied_schemas import is_mode_record, replay_schemas, schema_uses
from blumfeld.launch.seed.export import export_schemas
from blumfeld.registry import SCHEMAS_TOPIC

if TYPE_CHECKING:
    from collections.abc import Callable

    from blumfeld.client.cluster import ClusterClient
    from blumfeld.launch.seed.copied_schemas import SchemaUse
    from blumfeld.launch.seed.seed_file import Seed


async def add_or_report_schemas(cluster: ClusterClient, seed: Seed, advice: str, *, adds: bool) -> None:
    """Warn of the seed's records whose schemas it lacks. With `adds`, first add the cluster's `_schemas` to the seed.

    `advice` says how to copy the schemas. It is printed only if the user can read them in the cluster.
    """
    if not seed.uses_schemas:
        return
    named = next((topic for topic in seed.topics if topic.name == SCHEMAS_TOPIC), None)
    try:
        schemas = named or await export_schemas(cluster)
    except (ClientError, NodeConnectionError) as error:
        cause = f"The user may not read the topic {SCHEMAS_TOPIC}" if is_denied(error) else f"Cannot read them: {error}"
        _report(seed, lambda _: True, f"{cause.removesuffix('.')}. Use the source's registry.")
        return
    known = replay_schemas(schemas.records) if schemas else {}
    is_needed = any(use.schema_id in known for topic in seed.topics for use in schema_uses(topic.records))
    if named is None and schemas is not None and is_needed:
        if adds:
            schemas.records = [record for record in schemas.records if not is_mode_record(record)]
            seed.topics.append(schemas)
        else:
            _report(seed, lambda use: use.schema_id in known, advice)
    cause = f"The source's {SCHEMAS_TOPIC} lacks their IDs" if schemas else f"The source has no topic {SCHEMAS_TOPIC}"
    _report(
        seed,
        lambda use: use.schema_id not in known and not use.may_be_integer,
        f"{cause}. If they have schemas, use the registry of their producers.",
    )


def _report(seed: Seed, is_affected: Callable[[SchemaUse], bool], explanation: str) -> None:
    """Warn of the topics that have an affected key or value."""
    names = [topic.name for topic in seed.topics if any(map(is_affected, schema_uses(topic.records)))]
    if names:
        warn(
            f"records of {first_names(names)} seem to have schema IDs, but their schemas were not copied, so another "
            f"registry can decode them wrongly. {explanation}"
        )
