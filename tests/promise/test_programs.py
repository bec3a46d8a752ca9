"""Runs the scripts in `programs/` on the current build."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.helpers import databases

PROGRAMS = Path(__file__).with_name("programs")


def scripts(folder: Path) -> list:
    found = sorted([*folder.glob("*.sh"), *folder.glob("*.py")])
    return [pytest.param(path, id=path.name) for path in found if not path.name.startswith(("test_", "__"))]


def run(script: Path, directory: Path, variables: dict[str, str], *programs: Path) -> None:
    path = os.pathsep.join(map(str, [Path(sys.executable).parent, *programs, os.environ["PATH"]]))
    command = ["sh" if script.suffix == ".sh" else sys.executable, script]
    subprocess.run(command, cwd=directory, env={**os.environ, **variables, "PATH": path}, check=True)


@pytest.mark.parametrize("script", scripts(PROGRAMS))
def test_script(script, tmp_path, kafka_broker):
    run(script, tmp_path, {"KAFKA_BOOTSTRAP_SERVERS": kafka_broker.bootstrap_servers})


@pytest.mark.interop
@pytest.mark.parametrize("script", scripts(PROGRAMS / "postgres"))
def test_script_with_postgres(script, tmp_path):
    if not (programs := databases.postgres_programs()):
        pytest.skip("PostgreSQL is not installed")
    with databases.postgres_server() as server:
        databases.sql(f"{server}/postgres", "create database depot")
        run(script, tmp_path, {"DATABASE_URL": f"{server}/depot"}, programs)
