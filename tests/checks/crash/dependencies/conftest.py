"""Real servers for the tests that are marked `interop`."""

from __future__ import annotations

import os
import shutil

import pytest

from tests.helpers import databases


@pytest.fixture(scope="session")
def postgres_server():
    if not databases.postgres_programs():
        pytest.skip("PostgreSQL is not installed")
    with databases.postgres_server() as url:
        yield url


@pytest.fixture
def database_url(postgres_server):
    """The URL of a new, empty database."""
    name = f"shop_{os.urandom(4).hex()}"
    databases.sql(f"{postgres_server}/postgres", f"create database {name}")
    return f"{postgres_server}/{name}"


@pytest.fixture
def redis_port():
    if not shutil.which("redis-server"):
        pytest.skip("Redis is not installed")
    with databases.redis_server() as port:
        yield port
