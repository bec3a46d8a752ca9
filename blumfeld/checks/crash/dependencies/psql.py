"""A `psql` first on the PATH that sends readiness queries for a locked original database to its copy.

The lock cannot admit a single session, so `until psql -d shop -c 'select 1'` would wait for as long as it lasts.

Invariant: any other call, and any call that fails on the copy, runs the real `psql` with its own arguments. That
includes a call for a database of the same name on another server, which does not have the copy.
"""

from __future__ import annotations

import getopt
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import blumfeld

_READINESS_QUERY: Final = re.compile(r"\s*(select\s+(\d+|true|version\(\)|now\(\))|\\q|\\l|)[\s;]*", re.IGNORECASE)
_SHORT_OPTIONS: Final = "Ac:d:h:p:qtU:v:wX"
_LONG_OPTIONS: Final = "command= dbname= host= no-align no-password no-psqlrc port= quiet set= tuples-only username="
_COMMAND: Final = ("-c", "--command")
_DATABASE: Final = ("-d", "--dbname")


def install(directory: str, copies: Sequence[tuple[str, str]], environment: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that put the script first on the PATH, if there is a real `psql`.

    Args:
        directory: An existing directory for the script.
        copies: The name of each original database, and that of its copy.
    """
    path = environment.get("PATH", os.defpath)
    if not (real := shutil.which("psql", path=path)):
        return {}
    real, script = os.path.abspath(real), Path(directory, "psql")
    root = str(Path(blumfeld.__file__).parents[1])
    code = f"import sys; sys.path.append({root!a}); from {__name__} import main; main({real!a}, {list(copies)!a})"
    on_copy = shlex.join([sys.executable, "-P", "-c", code])
    text = os.fsencode(f'#!/bin/sh\n{on_copy} "$@" </dev/null 2>/dev/null || exec {shlex.quote(real)} "$@"\n')
    if not script.exists() or script.read_bytes() != text:  # a running service may be reading it
        script.write_bytes(text)
        script.chmod(0o700)
    return {"PATH": directory + os.pathsep + path}


def main(real: str, copies: Sequence[tuple[str, str]]) -> None:
    """Run the readiness query in `sys.argv` on a copy. Exit with 1 if it is no such query, or if it fails."""
    for original, copy in copies:
        words = redirect(sys.argv[1:], os.environ, original, copy)
        if words and subprocess.call([real, *words]) == 0:  # noqa: S603
            return
    sys.exit(1)


def redirect(words: list[str], environment: Mapping[str, str], original: str, copy: str) -> list[str] | None:
    """Return the arguments of `psql` for the copy, or None unless they are a readiness query for the original."""
    try:
        options, operands = getopt.gnu_getopt(words, _SHORT_OPTIONS, _LONG_OPTIONS.split())
    except getopt.GetoptError:
        return None
    commands = [value for name, value in options if name in _COMMAND]
    if not commands or not all(map(_READINESS_QUERY.fullmatch, commands)):
        return None
    from psycopg.conninfo import conninfo_to_dict, make_conninfo  # too slow an import for every call of a probe

    # The first operand is the database unless an option names it, and the next is the user.
    database, *user = [*[value for name, value in options if name in _DATABASE][-1:], *operands] or [""]
    is_string = "=" in database or "://" in database
    string = database if is_string else make_conninfo(dbname=database)
    if (conninfo_to_dict(string).get("dbname") or environment.get("PGDATABASE")) != original:
        return None
    kept = [[name, value] if value or name in _COMMAND else [name] for name, value in options if name not in _DATABASE]
    return [*(word for option in kept for word in option), "-d", make_conninfo(string, dbname=copy), *user]
