"""Measures how long `blumfeld crash-test` takes for correct services with PostgreSQL, with all scenarios.

`outbox` is the example of that name. `orm` stores orders and their items with SQLAlchemy. The benchmark starts its own
server, so PostgreSQL must be installed. The services need these packages in the environment of `--python`:

    pip install confluent-kafka "psycopg[binary]" psycopg2-binary sqlalchemy
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import time
from pathlib import Path

from tests.helpers.databases import postgres_server, sql

ROOT = Path(__file__).parents[1]
SERVICES = {"outbox": ROOT / "examples" / "outbox" / "outbox.py", "orm": ROOT / "bench" / "orm_service" / "service.py"}


def measure(name: str, server_url: str, blumfeld: list[str], python: str) -> tuple[float, int]:
    """Check a service on a new database, and return the seconds and the exit code."""
    service, url = SERVICES[name], f"{server_url}/{name}"
    sql(f"{server_url}/postgres", f"create database {name}")
    if (schema := service.with_name("schema.sql")).exists():
        sql(url, schema.read_text())
    options = ["--strict", "--input", "orders=orders.jsonl", "--postgres", "DATABASE_URL"]
    began_s = time.monotonic()
    done = subprocess.run(
        [*blumfeld, "crash-test", *options, "--", python, service.name],
        cwd=service.parent,
        env={**os.environ, "DATABASE_URL": url},
        stdout=sys.stderr,
        check=False,
    )
    return time.monotonic() - began_s, done.returncode


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="bench crash_test", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", choices=SERVICES, help="The service to check (default: both)")
    parser.add_argument("--python", default=sys.executable, help="Absolute path of the services' interpreter")
    parser.add_argument("--blumfeld", help="Absolute path of another release's command, to measure that instead")
    options = parser.parse_args()
    blumfeld = [options.blumfeld] if options.blumfeld else [sys.executable, "-m", "blumfeld"]
    with postgres_server() as url:
        names = [options.only] if options.only else SERVICES
        results = {name: measure(name, url, blumfeld, options.python) for name in names}
    print("| service | seconds | exit code with `--strict` |")
    print("|---|---:|---:|")
    for name, (seconds, code) in results.items():
        print(f"| {name} | {seconds:.0f} | {code} |")
    return max(code for _, code in results.values())


if __name__ == "__main__":
    raise SystemExit(main())
