"""`blumfeld features`: list, upgrade and downgrade the feature levels of a cluster."""

from __future__ import annotations

import click

from blumfeld.cli.common.output import json_option, show
from blumfeld.cli.common.session import client_command
from blumfeld.client.admin.features import Feature, describe_features, update_features
from blumfeld.client.cluster import ClusterClient
from blumfeld.cluster.metadata.features import (
    FORMAT_CHANGE_VERSIONS,
    KRAFT_VERSION,
    LEVELS,
    METADATA_VERSION,
    default_levels,
)
from blumfeld.cluster.metadata.releases import level_of, release_of


@click.command("features")
@click.option(
    "--release",
    metavar="4.4",
    help=(
        "Change the feature levels to those of this Apache Kafka release. The changes are only printed unless "
        "--execute is given."
    ),
)
@click.option(
    "--dynamic-quorum", is_flag=True, help="Raise kraft.version to 1, so that voters can be added and removed."
)
@click.option("--execute", is_flag=True, help="Apply the changes of --release or --dynamic-quorum.")
@json_option
@client_command
async def command(
    cluster: ClusterClient, release: str | None, dynamic_quorum: bool, execute: bool, as_json: bool
) -> None:
    """List the cluster's feature levels and their supported ranges, or upgrade or downgrade them.

    Some upgrades cannot be reverted. A dry run, which is a run without --execute, warns about such upgrades.

    \b
    Examples:
      blumfeld features
      blumfeld features --release 4.4 --execute
    """
    current = await describe_features(cluster)
    if dynamic_quorum:
        if release is not None:
            raise click.UsageError("--dynamic-quorum cannot be combined with --release")
        await _enable_dynamic_quorum(cluster, current, execute=execute, as_json=as_json)
        return
    if release is None:
        if execute:
            raise click.UsageError("--execute requires --release or --dynamic-quorum.")
        show(
            current,
            ("feature", "level", "lowest", "highest"),
            as_json=as_json,
            headings={"level": "finalized level", "lowest": "min supported", "highest": "max supported"},
        )
        return
    metadata_version = level_of(release)
    if metadata_version is None:
        raise click.UsageError(f"--release {release} is not a known Apache Kafka release. Use a version such as 4.4.")
    target_levels = {**dict.fromkeys(LEVELS, 0), **default_levels(metadata_version)}
    levels = {feature.name: feature.level for feature in current}
    updates = {name: level for name, level in target_levels.items() if level != levels.get(name, 0)}
    if updates:
        await update_features(cluster, updates, validate_only=not execute)
    show(
        [(name, levels.get(name, 0), level) for name, level in updates.items()],
        ("feature", "level", "new level"),
        as_json=as_json,
        empty_message=f"The cluster already has the feature levels of Apache Kafka {release}.",
        lists_changes=True,
    )
    irreversible = [
        level for level in FORMAT_CHANGE_VERSIONS if levels.get(METADATA_VERSION, 0) < level <= metadata_version
    ]
    if irreversible and not as_json:
        warning = (
            "The cluster can no longer be downgraded"
            if execute
            else "After this change, the cluster cannot be downgraded"
        )
        click.echo(
            f"{warning} below Apache Kafka {release_of(irreversible[-1])}, because earlier releases cannot read the "
            "new metadata.",
            err=True,
        )
    if updates and not execute and not as_json:
        click.echo("Nothing was changed. Once all brokers are upgraded, add --execute to apply the changes.", err=True)


async def _enable_dynamic_quorum(
    cluster: ClusterClient, current: list[Feature], *, execute: bool, as_json: bool
) -> None:
    is_static = not any(feature.name == KRAFT_VERSION and feature.level for feature in current)
    if is_static:
        await update_features(cluster, {KRAFT_VERSION: 1}, validate_only=not execute)
    rows = [(KRAFT_VERSION, 0, 1)] if is_static else []
    show(
        rows,
        ("feature", "level", "new level"),
        as_json=as_json,
        empty_message="The quorum is already dynamic.",
        lists_changes=True,
    )
    if is_static and not execute and not as_json:
        click.echo(
            "Nothing was changed. Add --execute to make the quorum dynamic; this change cannot be undone.", err=True
        )
