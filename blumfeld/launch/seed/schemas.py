"""Loading of a seed's schemas: first its copy of the `_schemas` topic, which fixes their IDs, then its `schemas`.

Invariants:
- A subject that already exists is not changed.
- The copy is written only to a topic that has never had a record, so it replaces no stored schema.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from blumfeld.client.consumer.consumer import LATEST, Consumer
from blumfeld.launch.seed.copied_schemas import replay_schemas
from blumfeld.launch.seed.loading import TopicLoader
from blumfeld.registry import SCHEMAS_TOPIC
from blumfeld.schemas.registry_client import RegistryClient, RegistryError
from blumfeld.schemas.serde import guess_schema_type

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.launch.seed.seed_file import Seed, SeedSchema, SeedTopic


async def load_schemas(
    cluster: ClusterClient,
    seed: Seed,
    client: RegistryClient | None,
    warn: Callable[[str], None],
    now_ms: int | None = None,
) -> bool:
    """Load a seed's schemas, and return whether its records of `_schemas` were written. Call this before `apply_seed`.

    Warnings start with "The seed ", by which `blumfeld run` finds them in a broker's output.
    Raises ClientError, NodeConnectionError and ValueError.
    """
    # The registry is called in threads, because this loop may also run the broker.
    is_filled = False
    if copy := seed.schemas_topic:
        reused = await asyncio.to_thread(_reused_id, client, copy) if client else None
        is_filled = await _is_topic_unused(cluster)
        if is_filled:
            await TopicLoader(cluster, seed, {SCHEMAS_TOPIC}, now_ms, undo_failure=False).load([copy])
        if is_filled and reused:
            warn(
                f"The seed reuses the ID {reused} of a different, removed schema in its topic {SCHEMAS_TOPIC}. A "
                "client may have cached that ID. Load the seed when the cluster starts."
            )
    if client is not None and is_filled:
        await asyncio.to_thread(_warn_of_hidden_schemas, client, seed, warn)
    if client is not None and seed.schemas:
        schemas = seed.progress.count("registering the seed's schemas", seed.schemas, "schemas")
        await asyncio.to_thread(register_schemas, client, schemas)
    return is_filled


async def _is_topic_unused(cluster: ClusterClient) -> bool:
    """Return whether `_schemas` exists and has never had a record. A missing one is created like any other topic."""
    if all(topic.name != SCHEMAS_TOPIC for topic in (await cluster.retry(cluster.metadata, only_timeouts=True)).topics):
        return False
    return not any((await Consumer(cluster).offsets(SCHEMAS_TOPIC, None, LATEST)).values())


def served_text(client: RegistryClient, schema_id: int | str, subject: str | None = None) -> str | None:
    """Return the text of the schema with an ID or a GUID, or None if the registry has none. Raises RegistryError."""
    try:
        return client.schema(schema_id, subject).text
    except RegistryError as error:
        if error.is_not_found:
            return None
        raise


def _reused_id(client: RegistryClient, copy: SeedTopic) -> int | None:
    """Return an ID of the copy that a registry without subjects resolves to another schema, as after a test."""
    with suppress(RegistryError):  # the later steps report a failing registry
        if client.subjects():  # this request also makes the registry create its topic
            return None
        copied = replay_schemas(copy.records)
        for schema_id in sorted(name for name in copied if isinstance(name, int)):
            text = served_text(client, schema_id)
            if text is None:
                break  # a registry assigns its IDs in ascending order
            if text != copied[schema_id].content.text:
                return schema_id
    return None


def _warn_of_hidden_schemas(client: RegistryClient, seed: Seed, warn: Callable[[str], None]) -> None:
    """Make the registry read the copy, and warn of each entry of `schemas` whose subject now has other schemas."""
    try:
        existing = set(client.subjects())
    except RegistryError as error:
        warn(f"The seed has filled the topic {SCHEMAS_TOPIC}, but the registry may not serve its schemas: {error}")
        return
    for schema in seed.progress.count("comparing the seed's schemas", seed.schemas, "schemas"):
        try:
            if schema.subject in existing:
                client.look_up(schema.subject, schema.text, _type_of(schema), _references(client, schema))
        except RegistryError as error:
            if error.status not in (HTTPStatus.NOT_FOUND, HTTPStatus.UNPROCESSABLE_ENTITY):
                raise
            warn(
                f"The seed has a different schema for the subject {schema.subject} in its topic {SCHEMAS_TOPIC}, so "
                f"{schema.location} is not registered. Remove one of the two."
            )


def register_schemas(client: RegistryClient, schemas: Iterable[SeedSchema]) -> None:
    """Register the schemas in order, skipping those whose subject the registry already has. Raises ValueError."""
    existing = set(client.subjects())
    created: dict[str, None] = {}
    for schema in schemas:
        if schema.subject in existing:
            continue
        try:
            if schema.compatibility:
                client.request("PUT", "config", schema.subject, body={"compatibility": schema.compatibility})
            client.register(schema.subject, schema.text, _type_of(schema), _references(client, schema))
        except RegistryError as error:
            for subject in reversed(created):  # the next start would otherwise skip their remaining versions
                with suppress(RegistryError):
                    client.request("DELETE", "subjects", subject)
            raise ValueError(f"{schema.location}: {error}") from None
        created[schema.subject] = None


def _type_of(schema: SeedSchema) -> str:
    return schema.schema_type or guess_schema_type(schema.text, schema.file_name)


def _references(client: RegistryClient, schema: SeedSchema) -> list[dict[str, Any]]:
    return [
        {"name": name, "subject": subject, "version": client.version(subject, version).version}
        for name, subject, version in schema.references
    ]
