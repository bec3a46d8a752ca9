"""Measures how long `blumfeld crash-test` takes for correct services with PostgreSQL, with all scenarios.

`outbox` is the example of that name. `orm` stores orders and their items with SQLAlchemy. The benchmark creates and
drops a database for each on the local server of `--server`. The services need these packages in the
environment of `--python`:

    pip install confluent-kafka "psycopg[binary]" psycopg2-binary sqlalchemy
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import psycopg

ROOT = Path(__file__).parents[1]
SERVICES = {"outbox": ROOT / "examples" / "outbox" / "outbox.py", "orm": ROOT / "bench" / "orm_service" / "service.py"}


@contextmanager
def new_database(server_url: str, schema: Path) -> Iterator[str]:
    """Yield the URL of a new database, with the tables of `schema` if that file exists."""
    name = f"bench_{os.urandom(4).hex()}"
    url = urlsplit(server_url)._replace(path=f"/{name}").geturl()
    with psycopg.connect(server_url, autocommit=True) as server:
        server.execute(f"create database {name}")
        try:
            if schema.exists():
                with psycopg.connect(url) as database:
                    database.execute(schema.read_text())
            yield url
        finally:
            server.execute(f"drop database {name}")


def measure(service: Path, server_url: str, blumfeld: list[str], python: str) -> tuple[float, int]:
    """Check a service on a new database, and return the seconds and the exit code."""
    options = ["--strict", "--input", "orders=orders.jsonl", "--postgres", "DATABASE_URL"]
    with new_database(server_url, service.with_name("schema.sql")) as url:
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
    parser.add_argument("--server", required=True, help="A URL such as postgresql://shop:secret@localhost/postgres")
    parser.add_argument("--only", choices=SERVICES, help="The service to check (default: both)")
    parser.add_argument("--python", default=sys.executable, help="Absolute path of the services' interpreter")
    parser.add_argument("--blumfeld", help="Absolute path of another release's command, to measure that instead")
    options = parser.parse_args()
    blumfeld = [options.blumfeld] if options.blumfeld else [sys.executable, "-m", "blumfeld"]
    names = [options.only] if options.only else SERVICES
    results = {name: measure(SERVICES[name], options.server, blumfeld, options.python) for name in names}
    print("| service | seconds | exit code with `--strict` |")
    print("|---|---:|---:|")
    for name, (seconds, code) in results.items():
        print(f"| {name} | {seconds:.0f} | {code} |")
    return max(code for _, code in results.values())


if __name__ == "__main__":
    raise SystemExit(main())
