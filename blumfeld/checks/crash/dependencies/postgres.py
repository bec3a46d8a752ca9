"""Give each run of `--postgres` its own copy of a database.

The original is copied once, to a template, and each run copies that template. All runs therefore start from the same
rows, even if someone opens the original meanwhile.

Invariants:
- No statement writes to the original.
- A database is dropped only if this object has created it, or if it is an abandoned copy. Such a copy has a comment
  that repeats its random name, it has no session, and the session that created it has ended.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import replace
from typing import Any, Final

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.dependencies.addresses import LOOPBACK_NAMES, VARIABLE, Address, parse_address
from blumfeld.checks.crash.dependencies.connection_strings import parse_connection_string
from blumfeld.checks.crash.verdict.content import Content

try:
    import psycopg
    from psycopg.sql import SQL, Identifier

    from blumfeld.checks.crash.dependencies.tables import Tables
except ImportError as missing:
    raise NotChecked("--postgres needs psycopg. Install it with: pip install 'psycopg[binary]>=3.1.4'") from missing

MAX_DATABASE_BYTES: Final = 100 << 20
MIN_VERSION: Final = 14
"""The first version of PostgreSQL that counts the sessions of a database."""
CONNECT_TIMEOUT_S: Final = 5
PREFIX: Final = "blumfeld_crash_test_"
COMMENT: Final = "Temporary copy made by blumfeld crash-test: "
_CLIENT_SETTINGS: Final = ("user", "password", "passfile", "sslmode", "sslrootcert", "sslcert", "sslkey", "sslpassword")
_SSL_MODES: Final = {"no-verify": "require", "verifyca": "verify-ca", "verifyfull": "verify-full"}
"""libpq's names for the modes of node-postgres and Npgsql."""
_SESSION_SETTINGS: Final = "set statement_timeout = '60s'; set idle_session_timeout = 0"
# The reader must give way before the server sees a deadlock with the service, and must fail rather than miss rows.
_READER_SETTINGS: Final = """
    set lock_timeout = '200ms'; set row_security = off; set jit = off;
    set session characteristics as transaction isolation level repeatable read, read only
"""
_ORIGINAL: Final = """
    select pg_database_size(d.oid), r.rolname, r.rolsuper or r.rolcreatedb,
        d.datistemplate or pg_has_role(d.datdba, 'usage')
    from pg_database d, pg_roles r where d.datname = %s and r.rolname = current_user
"""
_OTHER_SESSIONS: Final = """
    select pid, application_name from pg_stat_activity
    where datname = %s and pid <> pg_backend_pid() and usename is not null
        and backend_type is distinct from 'parallel worker'
"""
_DATABASE_SETTINGS: Final = """
    select unnest(setconfig) from pg_db_role_setting s join pg_database d on d.oid = s.setdatabase
    where datname = %s and (setrole = 0 or pg_get_userbyid(setrole) = session_user) order by setrole
"""
_ABANDONED: Final = """
    select datname from pg_database d
    where shobj_description(oid, 'pg_database') = %s || datname and pg_get_userbyid(datdba) = current_user
        and datname <> %s and not exists (
            select from pg_stat_activity a
            where a.datid = d.oid or a.application_name = regexp_replace(d.datname, '_[0-9]+$', ''))
"""


class Postgres:
    """The copies of the database that a variable names.

    The constructor only parses, and raises `ValueError`. The methods raise `NotChecked`.
    """

    _admin: psycopg.Connection[Any]
    _reader: psycopg.Connection[Any]
    _tables: Tables

    def __init__(self, variable: str, environment: Mapping[str, str], ignored_tables: Sequence[str] = ()) -> None:
        if not re.fullmatch(VARIABLE, variable):
            raise ValueError(
                "expected the name of one variable without $, such as DATABASE_URL. If the service has separate "
                "variables, use --dependency DB_HOST:DB_PORT with --probe and --reset"
            )
        self.address = parse_address(variable, environment, scheme="postgresql")
        string = parse_connection_string(environment[variable])
        if string.schemes and not any(word.startswith(("postg", "pg", "psql")) for word in string.schemes):
            raise ValueError(f"{variable} is not a PostgreSQL URL. For other servers, use --dependency with --probe")
        settings = _credentials(variable, environment) | string.settings
        self._original = settings.get("dbname") or environment.get("PGDATABASE", "")
        if not self._original:
            raise ValueError(f"{variable} names no database. Add one, as in postgresql://localhost:5432/shop")
        self._client: dict[str, Any] = {name: settings[name] for name in _CLIENT_SETTINGS if name in settings}
        if mode := self._client.get("sslmode", "").lower():
            self._client["sslmode"] = _SSL_MODES.get(mode, mode)
        if not all(text.isprintable() for text in (self._original, *self._client.values())):
            raise ValueError(f"{variable} or its credentials have a control character, or are not UTF-8")
        self.aliases = {variable: self.address} | _aliases(self.address, self._original, environment)
        """All variables that name the original. Each is pointed at the copy, so that none can be used to change it."""
        self._is_default_database = (environment.get("PGDATABASE") or environment.get("PGUSER")) == self._original
        self._ignored_tables = ignored_tables
        self._owner = PREFIX + os.urandom(8).hex()
        """The application name of this object's sessions, and the start of the names of its copies."""
        self._copies: list[str] = []
        self._cleanup, self._run_cleanup = ExitStack(), ExitStack()
        self._snapshot = ""
        self._effects: list[Content] = []

    @property
    def unmatched_tables(self) -> list[str]:
        """The ignored names that no table has had so far. A service may create its tables when it starts."""
        return self._tables.unmatched

    def open(self) -> None:
        """Check the original, drop abandoned copies, and make the template. Call `close` even if this fails."""
        advice = "Check that the server runs. If the variable lacks the user or password, set PGUSER and PGPASSWORD"
        with self._explaining("connect", advice):
            self._admin = self._cleanup.enter_context(self._connect_admin())
        with self._explaining("copy the database"):
            self._check_original()
            for (name,) in self._admin.execute(_ABANDONED, (COMMENT, self._original)).fetchall():
                with suppress(psycopg.errors.ObjectInUse):
                    self._admin.execute(SQL("drop database if exists {}").format(Identifier(name)))
            template = self._copy(self._original, self._cleanup)
        with self._explaining_read(), self._connect(template, _READER_SETTINGS) as connection:
            self._tables = Tables(connection, self._ignored_tables)

    def reset(self) -> None:
        """Replace the previous run's copy with a new one."""
        self._run_cleanup.close()
        with self._explaining("copy the database"):
            name = self._copy(self._copies[0], self._run_cleanup)
            self._reader = self._connect(name, _READER_SETTINGS)
            self._run_cleanup.callback(self._reader.close)
            self._copy_settings(name)
        self._snapshot, self._effects = "", []

    def variables(self, proxy_port: int | None = None) -> dict[str, str]:
        """Return the variables that lead to the current copy, through the proxy if its port is given."""
        variables = {"PGDATABASE": self._copies[-1]} if self._is_default_database else {}
        for name, address in self.aliases.items():
            values = {name: parse_connection_string(address.values[name]).with_database(self._copies[-1])}
            variables |= values if proxy_port is None else replace(address, values=values).variables(proxy_port)
        return variables

    def effects(self, *, is_final: bool = False) -> list[Content]:
        """Return the rows of the current copy. While the service locks or alters a table, return the previous rows."""
        errors = psycopg.errors
        passing = (errors.LockNotAvailable, errors.UndefinedTable, errors.UndefinedColumn, errors.DeadlockDetected)
        with self._explaining_read(), suppress(*(() if is_final else passing)):
            [(snapshot,)] = self._reader.execute("select pg_current_snapshot()::text")
            if snapshot != self._snapshot:  # otherwise no transaction that writes has ended
                self._effects, self._snapshot = self._tables.read(self._reader), snapshot
        return self._effects

    def pin_updated_rows(self) -> list[Content]:
        """Return the original versions of the rows that this run has updated in large tables.

        Call it after the first run. Later runs have these rows among their effects from the start.
        """
        with self._explaining_read(), self._connect(self._copies[0], _READER_SETTINGS) as connection:
            return self._tables.pin_updated_rows(connection)

    def consumed_tables(self) -> set[str]:
        """Return the places of the tables from which this run has deleted rows. Call it after the service stops."""
        with self._explaining_read():
            return self._tables.consumed(self._reader)

    def has_seen_session(self) -> bool:
        """Return whether a client other than this object has connected to the current copy."""
        with self._explaining("count the sessions"):
            name = self._copies[-1]
            if self._reader.execute(_OTHER_SESSIONS, (name,)).fetchall():
                return True
            [(count,)] = self._reader.execute("select sessions from pg_stat_database where datname = %s", (name,))
        return bool(count > 1)

    def close(self) -> None:
        """Drop the copies."""
        with self._cleanup:
            self._run_cleanup.close()

    def _connect_admin(self) -> psycopg.Connection[Any]:
        """Connect to the maintenance database if possible, since a session on the original blocks other copies."""
        try:
            return self._connect("postgres")
        except psycopg.errors.ConnectionTimeout:
            raise
        except psycopg.OperationalError:
            return self._connect(self._original)

    def _connect(self, database: str, settings: str = "") -> psycopg.Connection[Any]:
        connection = psycopg.connect(
            host=self.address.host,
            hostaddr="",  # a default from the environment would replace the host that was checked
            port=self.address.port,
            dbname=database,
            application_name=self._owner,
            connect_timeout=CONNECT_TIMEOUT_S,
            client_encoding="utf8",
            autocommit=True,
            prepare_threshold=None,
            **self._client,
        )
        if connection.info.server_version // 10_000 < MIN_VERSION:
            connection.close()
            raise self._error(f"the server is older than version {MIN_VERSION}. Use --dependency with --probe")
        connection.execute(f"{_SESSION_SETTINGS}; {settings}")
        return connection

    def _check_original(self) -> None:
        database = Identifier(self._original).as_string(self._admin)
        if not (row := self._admin.execute(_ORIGINAL, (self._original,)).fetchone()):
            raise self._error(f"the database does not exist. Create it with: CREATE DATABASE {database}")
        size, user, may_create, may_copy = row
        if size > MAX_DATABASE_BYTES:
            raise self._error(
                f"the database has {size >> 20} MiB, and the limit is {MAX_DATABASE_BYTES >> 20} MiB, because every "
                "run copies it. Use a database with only the schema (pg_dump --schema-only) and the rows it needs"
            )
        role = Identifier(user).as_string(self._admin)
        fixes = [] if may_create else [f"ALTER ROLE {role} CREATEDB"]
        if not may_copy:
            fixes.append(f"ALTER DATABASE {database} OWNER TO {role}")
        if fixes:
            raise self._error(f"the user may not copy the database. As a superuser, run: {'; '.join(fixes)}")

    def _copy(self, source: str, cleanup: ExitStack) -> str:
        name = f"{self._owner}_{len(self._copies)}"
        self._copies.append(name)
        cleanup.callback(self._drop, name)  # first, because Ctrl-C can arrive just after the server has made it
        try:
            self._admin.execute(SQL("create database {} template {}").format(Identifier(name), Identifier(source)))
        except psycopg.errors.ObjectInUse:
            sessions = self._admin.execute(_OTHER_SESSIONS, (source,))
            clients = ", ".join(f"{client or 'a client'} with backend PID {pid}" for pid, client in sessions)
            raise self._error(
                f"PostgreSQL cannot copy {source} while another session is open ({clients or 'now closed'}). "
                "Stop the running service, and close psql and other database tools"
            ) from None
        self._admin.execute(SQL("comment on database {} is {}").format(Identifier(name), COMMENT + name))
        return name

    def _copy_settings(self, database: str) -> None:
        """Repeat each `ALTER DATABASE … SET` of the original, such as `search_path`, which a template leaves out."""
        for (setting,) in self._admin.execute(_DATABASE_SETTINGS, (self._original,)).fetchall():
            name, _, value = setting.partition("=")
            alter = SQL("alter database {} set {} from current").format(Identifier(database), Identifier(name))
            advice = f"Connect as a superuser, or remove it with ALTER DATABASE … RESET {name}"
            with self._explaining(f"copy the setting {name}", advice), self._admin.transaction():
                self._admin.execute("select set_config(%s, %s, true)", (name, value))  # parses a list as it was stored
                self._admin.execute(alter)

    def _drop(self, name: str) -> None:
        """Drop a copy, on a new connection because a signal may have interrupted a statement on the other."""
        advice = "The next crash-test with this server drops it"
        with self._explaining(f"drop the copy {name}", advice), self._connect_admin() as connection:
            drop = SQL("drop database if exists {}").format(Identifier(name))
            try:
                connection.execute(drop + SQL(" with (force)"))
            except psycopg.errors.InsufficientPrivilege:  # FORCE may not end autovacuum, but a plain DROP does
                connection.execute(drop)

    def _error(self, text: str) -> NotChecked:
        return NotChecked(f"--postgres {self.address.name}: {text}")

    @contextmanager
    def _explaining(self, action: str, advice: str = "") -> Iterator[None]:
        try:
            yield
        except psycopg.Error as error:
            cause = str(error).partition("\n")[0]
            raise self._error(f"cannot {action}: {cause}. {advice}".rstrip(". ")) from None

    def _explaining_read(self) -> AbstractContextManager[None]:
        return self._explaining("read the tables", "If the user may not read a table, grant it or add --ignore-table")


def _aliases(server: Address, database: str, environment: Mapping[str, str]) -> dict[str, Address]:
    """Return the variables whose connection strings name a database, such as a second URL for migrations."""
    hosts, found = LOOPBACK_NAMES if server.host in LOOPBACK_NAMES else (server.host,), {}
    for name, text in environment.items():
        with suppress(ValueError):
            address = parse_address(name, environment, scheme="postgresql")
            is_same_server = address.host in hosts and address.port == server.port
            if is_same_server and parse_connection_string(text).settings.get("dbname") == database:
                found[name] = address
    return found


def _credentials(variable: str, environment: Mapping[str, str]) -> dict[str, str]:
    """Return the user and password that belong to a URL, such as `DB_USER` and `DB_PASSWORD` for `DB_JDBC_URL`."""
    found = {}
    words = variable.split("_")
    for length in range(1, len(words)):  # the longest common prefix comes last, and wins
        for setting, suffixes in ("user", ("USER", "USERNAME")), ("password", ("PASS", "PASSWORD")):
            for suffix in suffixes:
                if value := environment.get("_".join([*words[:length], suffix])):
                    found[setting] = value
    return found
