"""Find the variables that name the database of `--postgres`, and give them the values that lead to a copy."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from blumfeld.checks.crash.dependencies.addresses import (
    DEFAULT_PORTS,
    LOOPBACK_NAMES,
    VARIABLE,
    Address,
    parse_address,
)
from blumfeld.checks.crash.dependencies.connection_strings import parse_connection_string

_HOST_VARIABLE: Final = re.compile(r"(.+?)(HOST|HOSTNAME|SERVER)", re.IGNORECASE)
_DATABASE_SUFFIXES: Final = ("NAME", "DB", "DATABASE", "DBNAME", "DB_NAME", "DATABASE_NAME")
_SERVICE_NAME: Final = re.compile(r"(APP|SERVICE)_+NAME", re.IGNORECASE)
_POSTGRES: Final = re.compile(r"POSTG|PG|PSQL", re.IGNORECASE)
_OTHER_SERVER: Final = re.compile(
    r"(.*_)?(AMQP|CASSANDRA|CLICKHOUSE|COUCH|ELASTIC(SEARCH)?|INFLUX|KAFKA(?=_+$)|MARIA|MEMCACHED|MONGO|MSSQL|MYSQL"
    r"|NEO4J|OPENSEARCH|^ORACLE|RABBITMQ|REDIS|SMTP|SQL_?SERVER|VALKEY)(_?DB|_DATABASE)?_*",
    re.IGNORECASE,
)
"""A prefix that ends with a server's name. `REDIS_SYNC_DB_` and `PRICE_ORACLE_DB_` may belong to PostgreSQL."""


@dataclass(frozen=True)
class DatabaseVariables:
    """A connection string, or three variables for the host, the port and the database.

    Attributes:
        database_variable: The third of three variables, or empty for a connection string.
    """

    address: Address
    database_variable: str = ""

    @property
    def names(self) -> list[str]:
        """The names of the variables."""
        return [*self.address.values, *filter(None, [self.database_variable])]

    def leading_to(self, database: str, proxy_port: int | None) -> dict[str, str]:
        """Return the values for another database on the same server, through the proxy if its port is given."""
        if self.database_variable:
            server = {} if proxy_port is None else self.address.variables(proxy_port)
            return server | {self.database_variable: database}
        values = {
            name: parse_connection_string(text).with_database(database) for name, text in self.address.values.items()
        }
        return values if proxy_port is None else replace(self.address, values=values).variables(proxy_port)


def parse_database(text: str, environment: Mapping[str, str]) -> tuple[DatabaseVariables, dict[str, str]]:
    """Parse `VARIABLE` or `HOST_VARIABLE:PORT_VARIABLE:DATABASE_VARIABLE`. Raises `ValueError`.

    Returns:
        The variables, and the settings that they give by libpq's names, such as `dbname` and `user`.
    """
    if re.fullmatch(rf"{VARIABLE}:{VARIABLE}:{VARIABLE}", text):
        server, _, database_variable = text.rpartition(":")
        address = replace(parse_address(server, environment), name=text)
        if not (database := environment.get(database_variable)):
            raise ValueError(f"the variable {database_variable} is not set. Export it with the name of the database")
        credentials = _credentials(server.partition(":")[0], environment) | _credentials(database_variable, environment)
        return DatabaseVariables(address, database_variable), credentials | {"dbname": database}
    if not re.fullmatch(VARIABLE, text):
        raise ValueError(
            "expected the name of a variable without $ (DATABASE_URL), "
            "or three names for the host, the port and the database (DB_HOST:DB_PORT:DB_NAME)"
        )
    address = parse_address(text, environment, scheme="postgresql")
    string = parse_connection_string(environment[text])
    if string.schemes and not any(word.startswith(("postg", "pg", "psql")) for word in string.schemes):
        raise ValueError(f"{text} is not a PostgreSQL URL. For other servers, use --dependency with --probe")
    settings = {"dbname": environment.get("PGDATABASE", "")} | _credentials(text, environment) | string.settings
    if not settings["dbname"]:
        raise ValueError(
            f"{text} names no database. Add one, as in postgresql://localhost:5432/shop, "
            "or name separate variables, as in DB_HOST:DB_PORT:DB_NAME"
        )
    return DatabaseVariables(address), settings


def find_aliases(server: Address, database: str, environment: Mapping[str, str]) -> list[DatabaseVariables]:
    """Return all variables that name a database, such as a second URL for migrations."""
    hosts = LOOPBACK_NAMES if server.host in LOOPBACK_NAMES else (server.host,)
    found = [*_connection_strings(database, environment), *_separate_variables(database, environment)]
    return [alias for alias in found if alias.address.host in hosts and alias.address.port == server.port]


def _connection_strings(database: str, environment: Mapping[str, str]) -> Iterator[DatabaseVariables]:
    for name, text in environment.items():
        with suppress(ValueError):
            if parse_connection_string(text).settings.get("dbname") == database:
                yield DatabaseVariables(parse_address(name, environment, scheme="postgresql"))


def _separate_variables(database: str, environment: Mapping[str, str]) -> Iterator[DatabaseVariables]:
    """Yield the variables with one prefix, such as `DB_HOST`, `DB_PORT` and `DB_NAME`. The port may be unset."""
    default_port = environment.get("PGPORT") or str(DEFAULT_PORTS["postgresql"])
    for match in filter(None, map(_HOST_VARIABLE.fullmatch, environment)):
        host, prefix = match[0], match[1]
        spell = str.upper if match[2].isupper() else str.lower
        port = prefix + spell("PORT")
        values = {host: environment[host], port: environment.get(port) or default_port}
        for name in (prefix + spell(suffix) for suffix in _DATABASE_SUFFIXES):
            if environment.get(name) == database and (environment.get(port) or not _names_something_else(prefix, name)):
                with suppress(ValueError):
                    yield DatabaseVariables(parse_address(f"{host}:{port}", values), name)


def _names_something_else(prefix: str, variable: str) -> bool:
    """Return whether a variable clearly names the service, or a database on another kind of server.

    In doubt it does not, because a needless redirection breaks only a test, and a missed one can change the original.
    """
    return bool(_SERVICE_NAME.fullmatch(variable) or (_OTHER_SERVER.fullmatch(prefix) and not _POSTGRES.search(prefix)))


def _credentials(variable: str, environment: Mapping[str, str]) -> dict[str, str]:
    """Return the user and password that belong to a variable, such as `DB_USER` and `DB_PASSWORD` for `DB_JDBC_URL`."""
    found = {}
    words = variable.split("_")
    for length in range(1, len(words)):  # the longest common prefix comes last, and wins
        for setting, suffixes in ("user", ("USER", "USERNAME")), ("password", ("PASS", "PASSWORD")):
            for suffix in suffixes:
                if value := environment.get("_".join([*words[:length], suffix])):
                    found[setting] = value
    return found
