"""`blumfeld dump-log`: print or verify the contents of log files."""

from __future__ import annotations

import json
import sys
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

import click

from blumfeld.cli.common.exits import OutputFailed
from blumfeld.cli.common.progress import BYTES, ProgressBar
from blumfeld.env import paths
from blumfeld.env.disk import RealDisk
from blumfeld.env.printable import warn
from blumfeld.recovery.log_files import Item, NotALogFileError, UnreadableFileError, read
from blumfeld.storage.log import extent

_MAX_SHOWN_BYTES = 200
_MAX_NAMED_DIRECTORIES = 8


@click.command("dump-log")
@click.argument("files", nargs=-1, required=True, metavar="FILE…", type=click.Path(exists=True))
@click.option("--records", is_flag=True, help="Also print the records in each batch.")
@click.option(
    "--values",
    type=click.Choice(["text", "json", "hex"]),
    default="text",
    show_default=True,
    help="Output format of record keys and values.",
)
@click.option(
    "--verify",
    "verifying",
    is_flag=True,
    help="Check the files for corruption and print only the problems. The exit code is 1 if there are any.",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object per line.")
def command(files: tuple[str, ...], records: bool, values: str, verifying: bool, as_json: bool) -> None:
    """Print the batches, records, indexes, snapshots and checkpoints in log files. Each FILE can also be a directory.

    \b
    Examples:
      blumfeld dump-log --records ./data/1/orders-0
      blumfeld dump-log --verify ./data
    """
    if verifying and records:
        warn("--records has no effect with --verify, which prints only problems.")
    if values != "text" and not records:
        warn("--values has no effect without --records.")
    if verifying:
        _verify(list(files), as_json)
        return
    try:
        for path in files:
            if RealDisk().is_directory(path):
                _dump_directory(path, records, values, as_json)
            else:
                _dump(path, records, values, as_json)
    except (UnreadableFileError, OutputFailed) as error:
        raise click.ClickException(str(error)) from error
    except BrokenPipeError:
        sys.stderr.close()
        sys.exit(0)
    except OSError as error:
        raise click.ClickException(f"{error.filename or path}: {error.strerror}") from error


def _dump_directory(directory: str, records: bool, values: str, as_json: bool) -> None:
    """Print the log files in `directory`, ignoring subdirectories and other files.

    Raises:
        UnreadableFileError: The directory contains no log files.
    """
    disk = RealDisk()
    found = False
    directories = []
    for name in disk.list(directory):
        path = paths.join(directory, name)
        if disk.is_directory(path):
            directories.append(name)
        elif not disk.size(path):
            found = True
        elif name != extent.FILE_NAME:  # Scripts expect only Kafka's files.
            with suppress(NotALogFileError):
                _dump(path, records, values, as_json)
                found = True
    examples = ", ".join(sorted(directories)[:_MAX_NAMED_DIRECTORIES])
    if not found:
        hint = f". Its subdirectories include {examples}" if directories else ""
        raise UnreadableFileError(f"No log files found in {directory}{hint}")
    if directories:
        warn(f"subdirectories such as {examples} are printed only if you give their paths.")


def _dump(path: str, records: bool, values: str, as_json: bool) -> None:
    items = read(path, records=records)
    first = next(items, None)
    if not as_json:
        click.echo(f"== {path}")
    if first is None:
        return
    for item in (first, *items):
        if as_json:
            click.echo(json.dumps({"file": path, **_to_json(item, values)}, ensure_ascii=False))
        else:
            click.echo(_format_item(item, values))


def _verify(files: list[str], as_json: bool) -> None:
    from blumfeld.recovery.log_verification import data_bytes, verify, without_records

    problems = 0
    with ProgressBar("verifying", data_bytes(files), BYTES) as bar:
        for problem in verify(files, bar.advance):
            problems += 1
            problem_json = json.dumps(problem._asdict(), ensure_ascii=False)
            click.echo(problem_json if as_json else f"{problem.path}: {problem.what}")
    if problems:
        if not as_json:
            click.echo(f"{problems} problem{'s' if problems > 1 else ''}", err=True)
        sys.exit(1)
    for path in without_records(files):
        warn(
            f"not exercised: {path} has no records to verify. Give a directory with segments that are not empty, and "
            "unpack archives first."
        )
    if not as_json:
        click.echo("No problems found.")


# Text output.
def _format_item(item: Item, values: str) -> str:
    match item["kind"]:
        case "batch":
            return _format_batch(item)
        case "record":
            return _format_record(item, values)
        case "damage":
            return f"DAMAGED at byte {item['position']}: {item['reason']}"
        case "offset":
            return f"{item['topic']}-{item['partition']}  {item['offset']}"
        case "text":
            return str(item["text"])
        case kind:
            fields = "  ".join(f"{name.replace('_', ' ')} {value}" for name, value in item.items() if name != "kind")
            return fields if fields.startswith(f"{kind} ") else f"{kind}  {fields}"


def _format_batch(item: Item) -> str:
    parts = [
        f"offsets {item['base_offset']}…{item['last_offset']}",
        f"{item['records']} records",
        f"{item['size']} bytes at {item['position']}",
        f"{item['timestamp_type']} {_format_time(item['max_timestamp'])}",
        f"epoch {item['leader_epoch']}",
        item["codec"],
    ]
    if item["producer_id"] >= 0:
        parts.append(f"producer {item['producer_id']}/{item['producer_epoch']} from {item['base_sequence']}")
    parts += [name for name in ("transactional", "control") if item[name]]
    if item["delete_horizon"] is not None:
        parts.append(f"delete horizon {_format_time(item['delete_horizon'])}")
    if not item["valid"]:
        parts.append("CRC MISMATCH")
    return "  ".join(parts)


def _format_record(item: Item, values: str) -> str:
    parts = [f"  {item['offset']}", _format_time(item["timestamp"])]
    if "means" in item:
        parts.append(item["means"])
    else:
        parts += [f"key {_format_bytes(item['key'], values)}", f"value {_format_bytes(item['value'], values)}"]
    parts += [f"header {name}={_format_bytes(value, values)}" for name, value in item["headers"]]
    return "  ".join(parts)


def _format_time(milliseconds: int) -> str:
    if milliseconds < 0:
        return "-"
    try:
        return datetime.fromtimestamp(milliseconds / 1000, UTC).isoformat(timespec="milliseconds")
    except (OverflowError, ValueError):
        return str(milliseconds)


def _format_bytes(data: bytes | None, values: str) -> str:
    if data is None:
        return "null"
    if values == "hex":
        return data.hex()
    if values == "json":
        try:
            return json.dumps(json.loads(data), ensure_ascii=False)
        except (ValueError, RecursionError):
            return data.hex()
    text = data[:_MAX_SHOWN_BYTES].decode("utf-8", "backslashreplace")
    return repr(text) + (f"… {len(data)} bytes" if len(data) > _MAX_SHOWN_BYTES else "")


# JSON output.
def _to_json(item: Item, values: str) -> dict[str, Any]:
    result = dict(item)
    if item["kind"] == "record":
        result["key"] = _json_value(item["key"], values)
        result["value"] = _json_value(item["value"], values)
        result["headers"] = [[name, _json_value(value, values)] for name, value in item["headers"]]
    return result


def _json_value(data: bytes | None, values: str) -> Any:
    if data is None:
        return None
    if values == "hex":
        return data.hex()
    if values == "json":
        try:
            return json.loads(data)
        except (ValueError, RecursionError):
            return data.hex()
    return data.decode("utf-8", "backslashreplace")
