"""Starts PostgreSQL, Redis and MongoDB on free loopback ports, with their data in temporary directories."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

PASSWORD = "correct-horse-7"
START_TIMEOUT_S = 90


def sql(url: str, statements: str) -> list[Any]:
    """Run statements in a new PostgreSQL session, and return the first column of their result."""
    import psycopg

    with psycopg.connect(url, autocommit=True) as connection:
        cursor = connection.execute(statements)
        return [row[0] for row in cursor] if cursor.description else []


def postgres_programs() -> Path | None:
    """Return the directory of PostgreSQL's programs, which Debian keeps out of PATH."""
    found = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    return Path(found).resolve().parent if found else None


@contextmanager
def postgres_server() -> Iterator[str]:
    """Yield a superuser's URL, without a database."""
    if not (programs := postgres_programs()):
        raise FileNotFoundError("PostgreSQL's initdb is not installed")
    user = "nobody" if os.geteuid() == 0 else None  # PostgreSQL refuses to run as root
    with TemporaryDirectory(prefix="postgres-") as home:
        Path(home, "password").write_text(PASSWORD)
        if user:
            shutil.chown(home, user)
            shutil.chown(Path(home, "password"), user)
        options = ["--username=shop", "--pwfile=password", "--auth=scram-sha-256", "--encoding=UTF8", "--no-locale"]
        initdb = [programs / "initdb", *options, "--no-sync", "data"]
        subprocess.run(initdb, cwd=home, user=user, check=True, stdout=subprocess.DEVNULL)
        settings = ["--fsync=off", "--wal_level=logical"]
        command = [programs / "postgres", "-D", "data", "-h", "127.0.0.1", "-k", "", *settings, "-p"]
        with _server(command, home, "ready to accept connections", user) as port:
            yield f"postgresql://shop:{PASSWORD}@127.0.0.1:{port}"


@contextmanager
def redis_server() -> Iterator[int]:
    """Yield the port."""
    command = ["redis-server", "--bind", "127.0.0.1", "--save", "", "--port"]
    with TemporaryDirectory(prefix="redis-") as home, _server(command, home, "Ready to accept connections") as port:
        yield port


@contextmanager
def mongodb_server(program: Path) -> Iterator[int]:
    """Yield the port."""
    command = [program, "--dbpath", ".", "--bind_ip", "127.0.0.1", "--nounixsocket", "--port"]
    with TemporaryDirectory(prefix="mongodb-") as home, _server(command, home, "Waiting for connections") as port:
        yield port


@contextmanager
def _server(command: list[Any], home: str, ready_text: str, user: str | None = None) -> Iterator[int]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    log, deadline_s = Path(home, "server.log"), time.monotonic() + START_TIMEOUT_S
    with (
        log.open("w") as output,
        subprocess.Popen([*command, str(port)], cwd=home, user=user, stdout=output, stderr=output) as server,
    ):
        try:
            while ready_text not in log.read_text():
                if server.poll() is not None or time.monotonic() > deadline_s:
                    raise RuntimeError(f"{command[0]} did not start:\n{log.read_text()}")
                time.sleep(0.05)
            yield port
        finally:
            server.send_signal(signal.SIGINT)
