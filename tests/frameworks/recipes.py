"""Runs the commands of the crash test's guides as printed, on correct services with real servers.

The interop tier runs those for PostgreSQL and Redis, and `make test-frameworks` runs RECIPES.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlsplit

from tests.helpers import databases
from tests.interop.java import QUICK

ROOT = Path(__file__).parents[2]
GUIDES = [ROOT / "docs" / "guides" / name for name in ("crash-test-dependencies.md", "crash-test.md")]
EXAMPLE = ROOT / "examples" / "outbox"
BUILD_TIMEOUT_S = 900


def copy_services(directory: Path) -> None:
    """Put the services and input files that the guide names into a directory."""
    for source in (EXAMPLE, Path(__file__).with_name("recipe-services")):
        shutil.copytree(source, directory, dirs_exist_ok=True)


def printed_command(heading: str) -> str:
    """Return the first command below a heading of a guide."""
    text = "".join(guide.read_text() for guide in GUIDES)
    return re.search(rf"# {heading}\n.*?```sh\n(.*?)```", text, re.DOTALL)[1]


def run(command: str, options: str, directory: Path, variables: Mapping[str, str]) -> subprocess.CompletedProcess[str]:
    """Run a command with further options and `--strict`, so that it exits with 0 only if everything was checked."""
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"], str(directory / "server" / "bin")])
    command = command.replace("crash-test", f"crash-test --strict {options}", 1)
    environment = {**os.environ, "PATH": path, **variables}
    return subprocess.run(f"exec {command}", shell=True, cwd=directory, env=environment, capture_output=True, text=True)


def _build(command: str, directory: Path) -> None:
    subprocess.run(shlex.split(command), cwd=directory, timeout=BUILD_TIMEOUT_S, check=True)


def _prepare_spring(directory: Path, cleanup: ExitStack) -> dict[str, str]:
    _build("mvn -q -B package", directory)
    server = cleanup.enter_context(databases.postgres_server())
    databases.sql(f"{server}/postgres", (EXAMPLE / "schema.sql").read_text())
    return {
        "SPRING_DATASOURCE_URL": f"jdbc:postgresql://localhost:{urlsplit(server).port}/postgres",
        "SPRING_DATASOURCE_USERNAME": "shop",
        "SPRING_DATASOURCE_PASSWORD": databases.PASSWORD,
        "JDK_JAVA_OPTIONS": shlex.join(QUICK),
    }


def _prepare_mongodb(directory: Path, cleanup: ExitStack) -> dict[str, str]:
    if not (program := directory / "server" / "bin" / "mongod").exists():
        _build("micromamba create -qy -p ./server -c conda-forge mongodb mongo-tools", directory)
    if not (directory / "pymongo").exists():
        _build(f"{shlex.quote(sys.executable)} -m pip install --quiet --target . pymongo", directory)
    port = cleanup.enter_context(databases.mongodb_server(program))
    return {"MONGODB_URL": f"mongodb://localhost:{port}/shop?directConnection=true"}


RECIPES = {
    "spring-jdbc": ("Spring", _prepare_spring),
    "mongodb": ("MongoDB", _prepare_mongodb),
    "broker-variable": ("Another broker variable", None),
    "binary-input": ("Binary input", None),
}
"""The heading of each recipe, and the function that starts its server and returns its variables."""


def check_recipe(name: str, cache: Path) -> bool:
    """Run a recipe, print its result, and return whether the service passed."""
    (heading, prepare), directory = RECIPES[name], cache / name
    copy_services(directory)
    with ExitStack() as cleanup:
        try:
            variables = prepare(directory, cleanup) if prepare else {}
        except (OSError, subprocess.SubprocessError) as error:
            print(f"FAILED {name}: cannot prepare it in {directory}: {error}", flush=True)
            return False
        done = run(printed_command(heading), "--scenario fail-dependency,lose-reply", directory, variables)
    log = directory / "recipe.log"
    log.write_text(done.stdout + done.stderr)
    print(f"FAILED {name}: exit code {done.returncode}. See {log}" if done.returncode else f"ok     {name}", flush=True)
    return not done.returncode
