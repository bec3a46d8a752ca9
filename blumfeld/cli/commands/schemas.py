"""`blumfeld schemas`: list, show, register, check and delete the schemas of any Confluent-compatible registry."""

from __future__ import annotations

import json
import re
import shlex
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import Any, BinaryIO, Final, NamedTuple, NoReturn

import click

from blumfeld.cli.common.option_forwarding import ForwardingGroup
from blumfeld.cli.common.output import json_option, show
from blumfeld.cli.registry.registry_session import connection_options, registry_command
from blumfeld.cli.servers.broker_options import Integer
from blumfeld.console.schema_text import readable_text, reference_lines
from blumfeld.env.printable import warn
from blumfeld.schemas.limits import MAX_SCHEMA_CHARS
from blumfeld.schemas.registry_client import RegisteredSchema, RegistryClient, RegistryError
from blumfeld.schemas.serde import guess_schema_type

EXIT_INCOMPATIBLE: Final = 3
LEVELS: Final = ("BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE")
_MAX_FILE_BYTES: Final = 4 * MAX_SCHEMA_CHARS
_VERSION: Final = r"latest|[1-9][0-9]{0,9}"


class _Candidate(NamedTuple):
    """A schema from a file, with its fields in the order of the registry client's arguments."""

    text: str
    schema_type: str
    references: Sequence[Mapping[str, Any]]


def _parse_version(text: str) -> str:
    if not re.fullmatch(_VERSION, text):
        raise click.BadParameter(f"{text!r} is neither a version number nor `latest`")
    return text


def _parse_subject(text: str) -> str:
    """Reject the names that would address another route of the registry, such as an unset shell variable."""
    if text.strip() in ("", ".", ".."):
        raise click.BadParameter(f"{text!r} is not a subject name")
    return text


def _parse_reference(text: str) -> tuple[str, str, str]:
    found = re.fullmatch(rf"([^=]+)=(.+?)(?::({_VERSION}))?", text)
    if found is None:
        raise click.BadParameter(f"{text!r} is not in the form NAME=SUBJECT[:VERSION]")
    return found[1], found[2], found[3] or "latest"


_subject = click.argument("subject", type=_parse_subject)
_optional_subject = click.argument("subject", type=_parse_subject, required=False)
_deleted = click.option("--deleted", is_flag=True, help="Include soft-deleted schemas.")
_file = click.argument("file", type=click.File("rb", lazy=True))
_type = click.option(
    "--type",
    "schema_type",
    type=click.Choice(["avro", "protobuf", "json"], case_sensitive=False),
    help="Format of the schema.  [default: detected from the file's name and text]",
)
_references = click.option(
    "--reference",
    "references",
    multiple=True,
    type=_parse_reference,
    metavar="NAME=SUBJECT[:VERSION]",
    help="Resolve the Avro type, Protobuf import or JSON $ref NAME with a subject (default: latest); repeatable.",
)


@click.group(
    "schemas",
    cls=ForwardingGroup,
    unknown_command_hint="use `blumfeld schemas show SUBJECT` to show one schema",
    invoke_without_command=True,
)
@json_option
@connection_options
@click.pass_context
def command(context: click.Context, /, **options: Any) -> None:
    """List, show, register, check and delete schemas. Without a subcommand, list the subjects.

    The commands use the registry that the cluster started, or any Confluent-compatible registry given by --registry or
    $SCHEMA_REGISTRY_URL.

    \b
    Examples:
      blumfeld schemas
      blumfeld schemas register orders-value order.avsc
      blumfeld schemas show orders-value --registry http://localhost:8081
    """
    if context.invoked_subcommand is None:
        context.invoke(list_schemas, **options)


@command.command("list")
@_optional_subject
@_deleted
@json_option
@registry_command
def list_schemas(client: RegistryClient, subject: str | None, deleted: bool, as_json: bool) -> None:
    """List the subjects, or the versions of SUBJECT.

    \b
    Examples:
      blumfeld schemas list
      blumfeld schemas list orders-value --deleted
    """
    if subject is None:
        empty = "No subjects found. Register a schema with `blumfeld schemas register SUBJECT FILE`."
        rows = [(name,) for name in sorted(client.subjects(deleted=deleted))]
        show(rows, ("subject",), as_json=as_json, empty_message=empty)
        return
    versions = [client.version(subject, n, deleted=deleted) for n in client.versions(subject, deleted=deleted)]
    live = _live_versions(client, subject) if deleted else [found.version for found in versions]
    show(
        [(subject, found.version, found.id, found.schema_type, found.version not in live) for found in versions],
        ("subject", "version", "id", "type", "deleted"),
        as_json=as_json,
    )


@command.command("show")
@_optional_subject
@click.option("--version", type=_parse_version, metavar="N", help="Version of SUBJECT.  [default: latest]")
@click.option("--id", "schema_id", type=Integer(0), help="Show the schema with this ID.")
@_deleted
@json_option
@registry_command
def show_schema(
    client: RegistryClient,
    subject: str | None,
    version: str | None,
    schema_id: int | None,
    deleted: bool,
    as_json: bool,
) -> None:
    """Print a version of SUBJECT, or the schema with an ID. Piped output is only the schema's text.

    \b
    Examples:
      blumfeld schemas show orders-value --version 2
      blumfeld schemas show --id 7 --json
    """
    if schema_id is not None and version is None:
        found = client.schema(schema_id, subject)
    elif subject is not None and schema_id is None:
        found = client.version(subject, version or "latest", deleted=deleted)
    else:
        raise click.UsageError("Give either SUBJECT, with an optional --version, or --id.")
    if as_json:
        _print_json(**_identity(found), references=found.references, schema=found.text)
    elif sys.stdout.isatty():
        title = f"{found.subject}  version {found.version}  " if found.subject else ""
        references = (f"reference  {line}" for line in reference_lines(found))
        text = readable_text(found).replace("\r\n", "\n")
        click.echo("\n".join([f"{title}ID {found.id}  {found.schema_type}", *references, "", text]))
    else:
        click.echo(found.text.removesuffix("\n"))


@command.command("register")
@_subject
@_file
@_type
@_references
@json_option
@registry_command
def register(client: RegistryClient, subject: str, as_json: bool, **source: Any) -> None:
    """Register the schema in FILE (- for standard input) as a version of SUBJECT.

    A schema that the subject already has keeps its version and ID. The exit code is 3 if the schema is incompatible.

    \b
    Examples:
      blumfeld schemas register orders-value order.avsc
      blumfeld schemas register bills-value bill.proto --reference money.proto=money:1
    """
    schema = _read(client, **source)
    try:
        schema_id = client.register(subject, *schema)
    except RegistryError as error:
        if error.status != HTTPStatus.CONFLICT:
            raise
        reasons: list[str] = []
        with suppress(RegistryError):
            reasons = client.incompatibilities(subject, *schema)
        _reject(subject, reasons or [str(error)], as_json)
    found = RegisteredSchema(*schema, id=schema_id, subject=subject)
    with suppress(RegistryError):  # the schema is registered, even if the user may not read the subject
        found = found._replace(version=client.look_up(subject, *schema).version)
    if as_json:
        _print_json(**_identity(found))
    else:
        version = f" version {found.version}" if found.version else ""
        click.echo(f"Registered {subject}{version} with ID {schema_id} ({schema.schema_type})")


@command.command("check")
@_subject
@_file
@_type
@_references
@json_option
@registry_command
def check(client: RegistryClient, subject: str, as_json: bool, **source: Any) -> None:
    """Check that the schema in FILE (- for standard input) is compatible with SUBJECT, without registering it.

    The exit code is 0 if it is compatible, 3 if the registry would reject it, and 1 if it could not be checked.

    \b
    Example:
      blumfeld schemas check orders-value order.avsc
    """
    if reasons := client.incompatibilities(subject, *_read(client, **source)):
        _reject(subject, reasons, as_json)
    has_versions = bool(_live_versions(client, subject))
    if not has_versions:
        warn(
            f"not exercised: {subject} has no versions to compare the schema with. Unless the subject is new, look up "
            "its name with `blumfeld schemas list`."
        )
    else:
        _warn_of_level_none(client, subject)
    if as_json:
        _print_json(subject=subject, compatible=True, reasons=[])
    elif has_versions:
        click.echo(f"The schema is compatible with {subject}.")


def _warn_of_level_none(client: RegistryClient, subject: str) -> None:
    try:
        level = client.compatibility_level(subject)
    except RegistryError as error:  # a user who may check a schema may lack the right to read the config
        warn(f"could not check whether the compatibility level of {subject} is NONE, which accepts any schema. {error}")
        return
    if level == "NONE":
        warn(
            f"not exercised: the compatibility level of {subject} is NONE, so the schema was compared with no version. "
            f"To set a level, run `blumfeld schemas compatibility {shlex.quote(subject)} --set BACKWARD` with the same "
            "registry."
        )


@command.command("delete")
@_subject
@click.option("--version", type=_parse_version, metavar="N", help="Delete only this version, or `latest`.")
@click.option("--permanent", is_flag=True, help="Remove the schemas, so that their records can no longer be decoded.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@json_option
@registry_command
def delete(
    client: RegistryClient, subject: str, version: str | None, permanent: bool, yes: bool, as_json: bool
) -> None:
    """Delete SUBJECT or one of its versions. After a soft delete, the default, consumers can still decode records.

    The command asks for confirmation on a terminal. Elsewhere, --permanent requires --yes.

    \b
    Examples:
      blumfeld schemas delete orders-value --version 2
      blumfeld schemas delete orders-value --permanent --yes
    """
    path: tuple[object, ...] = ("subjects", subject)
    if version is None:
        versions = client.versions(subject, deleted=permanent)
    else:  # `latest` would name another version after the soft delete
        versions = [client.version(subject, version, deleted=permanent and version != "latest").version]
        path += ("versions", versions[0])
    target = f"version{'s' if len(versions) > 1 else ''} {', '.join(map(str, versions))} of {subject}"
    if not yes:
        _confirm(f"{target} in the registry at {client.url}", permanent)
        if version is None and client.versions(subject, deleted=permanent) != versions:
            raise click.ClickException(f"Nothing was deleted, because {subject} has changed. Run the command again.")
    is_live = not permanent or not set(versions).isdisjoint(_live_versions(client, subject))
    if is_live:
        client.request("DELETE", *path)
    if permanent:
        try:
            client.request("DELETE", *path, permanent=True)
        except RegistryError as error:
            if is_live:
                raise click.ClickException(f"Soft-deleted {target}, but the permanent delete failed. {error}") from None
            raise
    if as_json:
        _print_json(subject=subject, versions=versions, permanent=permanent)
    else:
        click.echo(f"{'Permanently deleted' if permanent else 'Soft-deleted'} {target}")


@command.command("compatibility")
@_optional_subject
@click.option(
    "--set",
    "level",
    type=click.Choice(LEVELS, case_sensitive=False),
    metavar="LEVEL",
    help=f"Set the level: {', '.join(LEVELS)}.",
)
@click.option("--unset", is_flag=True, help="Remove the level of SUBJECT, so that it uses the default level.")
@json_option
@registry_command
def compatibility(client: RegistryClient, subject: str | None, level: str | None, unset: bool, as_json: bool) -> None:
    """Show or set the compatibility level of SUBJECT, or the registry's default level.

    \b
    Examples:
      blumfeld schemas compatibility
      blumfeld schemas compatibility orders-value --set FULL
    """
    if unset and (level or subject is None):
        raise click.UsageError("--unset needs a SUBJECT and cannot be combined with --set.")
    if subject is not None and subject.upper() in LEVELS and level is None and not _live_versions(client, subject):
        raise click.UsageError(f"There is no subject {subject}. To set the default level, use --set {subject}.")
    if level is not None:
        client.set_compatibility_level(subject, level)
    elif unset and subject is not None:
        if not _has_own_level(client, subject):
            click.echo(f"Nothing to unset: {subject} already uses the default level.", err=True)
        client.unset_compatibility_level(subject)
    level = client.compatibility_level(subject)
    if as_json:
        _print_json(subject=subject, compatibility=level)
    else:
        click.echo(level)


def _has_own_level(client: RegistryClient, subject: str) -> bool:
    try:
        config = client.request("GET", "config", subject)
    except RegistryError as error:
        if error.is_not_found:
            return False
        raise
    return isinstance(config, dict) and bool(config.get("compatibilityLevel"))


def _read(
    client: RegistryClient, file: BinaryIO, schema_type: str | None, references: Sequence[tuple[str, str, str]]
) -> _Candidate:
    """Read a schema file, and resolve the versions of its references."""
    data = file.read(_MAX_FILE_BYTES + 1)
    if len(data) > _MAX_FILE_BYTES:
        raise click.ClickException(f"{file.name} is larger than {_MAX_FILE_BYTES >> 20} MiB, the limit for a schema.")
    try:
        text = data.decode("utf-8-sig")
    except UnicodeDecodeError:
        raise click.ClickException(f"{file.name} is not UTF-8 text. Give an .avsc, .proto or .json file.") from None
    if not text.strip():
        raise click.ClickException(f"{file.name} is empty.")
    resolved = [
        {"name": name, "subject": subject, "version": client.version(subject, version).version}
        for name, subject, version in references
    ]
    by_name = {reference["name"]: reference for reference in resolved}
    for reference in resolved:
        if reference != by_name[reference["name"]]:
            raise click.UsageError(f"--reference gives {reference['name']} two different schemas. Remove one of them.")
    return _Candidate(text, (schema_type or guess_schema_type(text, str(file.name))).upper(), resolved)


def _live_versions(client: RegistryClient, subject: str) -> list[int]:
    try:
        return client.versions(subject)
    except RegistryError as error:
        if error.is_not_found:
            return []
        raise


def _confirm(target: str, permanent: bool) -> None:
    """Ask on a terminal whether to delete `target`. A script never waits for an answer."""
    if sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty():
        if permanent:
            warn("records that use a permanently deleted schema can no longer be decoded.")
        if not click.confirm(f"{'Permanently delete' if permanent else 'Soft-delete'} {target}?", err=True):
            raise click.ClickException("Nothing was deleted.")
    elif permanent:
        raise click.ClickException(f"Nothing was deleted. To permanently delete {target}, add --yes.")


def _reject(subject: str, reasons: Sequence[str], as_json: bool) -> NoReturn:
    if as_json:
        _print_json(subject=subject, compatible=False, reasons=reasons)
    else:
        click.echo("\n  ".join([f"Error: The schema is not compatible with {subject}:", *reasons]), err=True)
    raise click.exceptions.Exit(EXIT_INCOMPATIBLE)


def _identity(schema: RegisteredSchema) -> dict[str, object]:
    subject, version = schema.subject or None, schema.version or None
    return {"subject": subject, "version": version, "id": schema.id, "type": schema.schema_type}


def _print_json(**fields: object) -> None:
    click.echo(json.dumps(fields, indent=2))
