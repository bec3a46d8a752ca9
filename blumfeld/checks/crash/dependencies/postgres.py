"""Give each run of `--postgres` its own copy of a database.

The original is copied once, to a template, and each run copies that template. All runs therefore start from the same
rows, even if someone opens the original meanwhile.

Invariants:
- No statement changes the original's data. `original.py` keeps the service from doing so.
- A database is dropped only if this object has created it, or if it is an abandoned copy. Such a copy has a comment
  that repeats its random name, it has no session, and the session that created it has ended.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import partial
from typing import Any, Final

from blumfeld.checks.crash import NotChecked, OriginalReached
from blumfeld.checks.crash.dependencies.addresses import is_same_machine
from blumfeld.checks.crash.dependencies.database_variables import find_aliases, parse_database
from blumfeld.checks.crash.verdict.content import Content

try:
    import psycopg
    from psycopg.sql import SQL, Identifier

    from blumfeld.checks.crash.dependencies.original import MAX_LOGIN_S, ConnectionLock, WriteWatch
    from blumfeld.checks.crash.dependencies.tables import Tables
except ImportError as missing:
    raise NotChecked("--postgres needs psycopg. Install it with: pip install 'psycopg[binary]>=3.1.4'") from missing

MAX_DATABASE_BYTES: Final = 100 << 20
MIN_VERSION: Final = 14
"""The first version of PostgreSQL that counts the sessions of a database."""
CONNECT_TIMEOUT_S: Final = 5
LOCK_WAIT_S: Final = 600
"""The time for which parallel crash tests may keep the original locked."""
MAINTENANCE_DATABASE: Final = "postgres"
PREFIX: Final = "blumfeld_crash_test_"
COMMENT: Final = "Temporary copy made by blumfeld crash-test: "
_READINESS_ADVICE: Final = "A script can wait for the server with pg_isready, or with psql -c 'select 1' from the PATH"
_CLIENT_SETTINGS: Final = ("user", "password", "passfile", "sslmode", "sslrootcert", "sslcert", "sslkey", "sslpassword")
_SSL_MODES: Final = {"no-verify": "require", "verifyca": "verify-ca", "verifyfull": "verify-full"}
"""libpq's names for the modes of node-postgres and Npgsql."""
_SESSION_SETTINGS: Final = "set statement_timeout = '60s'; set idle_session_timeout = 0"
_ADMIN_SETTINGS: Final = f"set statement_timeout = '{LOCK_WAIT_S}s'; set lock_timeout = 0"
# The reader must give way before the server sees a deadlock with the service, and must fail rather than miss rows.
_READER_SETTINGS: Final = """
    set lock_timeout = '200ms'; set row_security = off; set jit = off;
    set session characteristics as transaction isolation level repeatable read, read only
"""
_ORIGINAL: Final = """
    select d.oid, pg_database_size(d.oid), r.rolname, r.rolsuper or r.rolcreatedb,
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
    _original_oid: int | None = None
    _lock: ConnectionLock | None = None
    _watch: WriteWatch | None = None

    def __init__(self, variable: str, environment: Mapping[str, str], ignored_tables: Sequence[str] = ()) -> None:
        self._named, settings = parse_database(variable, environment)
        self.address, self._original = self._named.address, settings["dbname"]
        self._client: dict[str, Any] = {name: settings[name] for name in _CLIENT_SETTINGS if name in settings}
        if mode := self._client.get("sslmode", "").lower():
            self._client["sslmode"] = _SSL_MODES.get(mode, mode)
        if not all(text.isprintable() for text in (self._original, *self._client.values())):
            raise ValueError(f"{variable} or its credentials have a control character, or are not UTF-8")
        self.aliases = [self._named, *find_aliases(self.address, self._original, environment)]
        """All variables that name the original. Each is pointed at the copy, so that none can be used to change it."""
        default_database = environment.get("PGDATABASE") or environment.get("PGUSER") or settings.get("user")
        self._is_default_database = default_database == self._original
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

    @property
    def database_names(self) -> tuple[str, str]:
        """The names of the original and of the current copy."""
        return self._original, self._copies[-1]

    def open(self) -> list[str]:
        """Check the original, drop abandoned copies, make the template, and lock the original.

        Return notes for the user. Call `close` even if this fails.
        """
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
        if self._admin.info.dbname == self._original:  # a database with a session cannot be locked
            with self._explaining("copy the database"):
                on_original, home = self._admin, self._copy(template, self._cleanup)
                self._admin = self._cleanup.enter_context(self._connect(home, _ADMIN_SETTINGS))
                on_original.close()
        notes = [*self._start_watch(), *self._lock_original()]
        if others := sorted({name for alias in self.aliases for name in alias.names} - {*self._named.names}):
            notes.insert(0, f"these variables also lead to the copy of {self._original}: {', '.join(others)}")
        return notes

    def reset(self) -> None:
        """Replace the previous run's copy with a new one."""
        self._run_cleanup.close()
        with self._explaining("copy the database"):
            name = self._copy(self._copies[0], self._run_cleanup)
            self._reader = self._connect(name)
            self._run_cleanup.callback(self._reader.close)
            self._copy_settings(name)
            self._reader.execute(_READER_SETTINGS)
        self._snapshot, self._effects = "", []

    def variables(self, proxy_port: int | None = None) -> dict[str, str]:
        """Return the variables that lead to the current copy, through the proxy if its port is given."""
        variables = {"PGDATABASE": self._copies[-1]} if self._is_default_database else {}
        for alias in self.aliases:
            variables |= alias.leading_to(self._copies[-1], proxy_port)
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
        """Unlock the original, and drop the copies."""
        with self._cleanup, self._run_cleanup:
            self.unlock()

    # --- The original ---

    @property
    def lock_descriptors(self) -> list[int]:
        """The socket that keeps the original locked, if it is locked."""
        return self._lock.descriptors if self._lock else []

    def answer_pings(self, is_pinging: Callable[[], bool]) -> None:
        """Let `pg_isready` succeed while the original is locked."""
        with self._explaining("count the sessions"):
            if self._lock:
                self._lock.answer_pings(is_pinging)

    def is_blocking(self, list_peers: Callable[[], Mapping[object, tuple[str, int]]], proxy_port: int) -> bool:
        """Return whether the service may be waiting for the lock. Raise `OriginalReached` once that is certain.

        ORMs open the maintenance database to see whether their own exists. If that is the original, it is unlocked for
        a service that connects only through the proxy, because such a service has taken its address from the variables.

        Args:
            list_peers: Returns the remote IP address and port of each connection of the service.
        """
        servers = {proxy_port: "127.0.0.1", self.address.port: self._admin.info.hostaddr}

        def list_ports() -> dict[object, int]:
            peers = list_peers().items()
            return {own: port for own, (ip, port) in peers if port in servers and is_same_machine(ip, servers[port])}

        with self._explaining("count the sessions"):
            blocked_s = self._lock.blocked_s(list_ports) if self._lock else None
        if blocked_s is None or blocked_s <= MAX_LOGIN_S:
            return blocked_s is not None
        if self._original == MAINTENANCE_DATABASE and set(list_ports().values()) == {proxy_port}:
            self.unlock()
            return False
        raise OriginalReached(
            f"the service connected to the original database {self._original} instead of its copy, and was "
            f"killed before that session could run a statement. {self._advice()}. {_READINESS_ADVICE}"
        )

    def is_copy_delayed(self) -> bool:
        """Return whether the service cannot use its copy before the original is unlocked."""
        with self._explaining("count the sessions"):
            return self._lock is not None and self._lock.delays_copy()

    def describe_waiting(self) -> str:
        """Return further sentences if any client has been waiting for the lock, or an empty string."""
        with suppress(psycopg.Error):
            if self._lock and self._lock.waiting():
                return (
                    f". A client tried to connect to the original database {self._original}, which was locked. "
                    f"Unless that was a health check, the service, --probe or --reset does not use the copy. "
                    f"{self._advice()}. {_READINESS_ADVICE}"
                )
        return ""

    def unlock(self) -> None:
        """Let clients connect to the original again. The service must not be waiting for it."""
        if self._lock:
            with suppress(psycopg.Error):
                while self._admin.pgconn.get_result():  # a statement that a signal has interrupted blocks all others
                    pass
            self._lock.release()

    def require_unchanged(self, *, is_final: bool) -> None:
        """Unlock the original, and raise `OriginalReached` if it has changed. No service may be running."""
        self.unlock()
        if self._lock is None:  # `open` has failed, so none of the user's commands has run
            return
        with self._explaining("check the original for writes"):
            if self._watch and is_final:
                self._watch.wait_for_statistics()
            found = self._admin.execute("select oid from pg_database where datname = %s", (self._original,))
            if found.fetchone() != (self._original_oid,):
                change = "was dropped or renamed during the test"
            elif self._watch and (written := self._watch.changes()):
                change = f"was written to during the test ({', '.join(written)})"
            else:
                return
        raise OriginalReached(
            f"the original database {self._original} {change}. Check its data. If another program did that, stop it. "
            f"Otherwise the service, --probe or --reset does not always use the copy. {self._advice()}"
        )

    def _advice(self) -> str:
        return (
            f"Take every address of this database from {', '.join(self._named.names)}, also for migrations, or export "
            "the other variables that hold it. A file such as .env must not override them, as it does with "
            "load_dotenv(override=True)"
        )

    def _start_watch(self) -> Iterator[str]:
        """Start to watch the original for writes, or yield the reason why that is impossible."""
        connect = partial(self._connect, self._original, timeout_s=LOCK_WAIT_S)
        try:
            if self._admin.execute("show track_counts").fetchone() == ("on",):
                self._watch = WriteWatch(self._admin, self._original, connect)
                return
            cause = "track_counts is off"
        except psycopg.Error as error:
            cause = _cause(error)
        yield f"writes to the original database {self._original} will not be noticed: {cause}"

    def _lock_original(self) -> Iterator[str]:
        """Lock the original, or yield the reason why that is impossible."""
        self._lock = ConnectionLock(self._admin, self._original, PREFIX, self._owner)
        try:
            self._lock.acquire(self._connect(self._admin.info.dbname, _ADMIN_SETTINGS))
        except psycopg.Error as error:
            self.unlock()
            outcome = "is only watched for writes" if self._watch else "is not protected"
            yield f"the original database {self._original} {outcome}, because it cannot be locked: {_cause(error)}"

    # --- Sessions and copies ---

    def _connect_admin(self) -> psycopg.Connection[Any]:
        """Connect to the maintenance database if possible, since a session on the original blocks other copies."""
        try:
            return self._connect(MAINTENANCE_DATABASE, _ADMIN_SETTINGS)
        except psycopg.errors.ConnectionTimeout:
            self._connect("template1").close()  # if this works, a parallel crash test has locked the other database
            return self._connect(MAINTENANCE_DATABASE, _ADMIN_SETTINGS, LOCK_WAIT_S)
        except psycopg.OperationalError:
            return self._connect(self._original, _ADMIN_SETTINGS, LOCK_WAIT_S)

    def _connect(
        self, database: str, settings: str = "", timeout_s: int = CONNECT_TIMEOUT_S
    ) -> psycopg.Connection[Any]:
        connection = psycopg.connect(
            host=self.address.host,
            hostaddr="",  # a default from the environment would replace the host that was checked
            port=self.address.port,
            dbname=database,
            application_name=self._owner,
            connect_timeout=timeout_s,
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
        self._original_oid, size, user, may_create, may_copy = row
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
        """Repeat each `ALTER DATABASE … SET` of the original, such as `search_path`, which a template leaves out.

        This runs in the copy, because a value may refer to one of its objects, such as a text search configuration.
        """
        for (setting,) in self._admin.execute(_DATABASE_SETTINGS, (self._original,)).fetchall():
            name, _, value = setting.partition("=")
            alter = SQL("alter database {} set {} from current").format(Identifier(database), Identifier(name))
            advice = f"Connect as a superuser, or remove it with ALTER DATABASE … RESET {name}"
            with self._explaining(f"copy the setting {name}", advice), self._reader.transaction():
                self._reader.execute("select set_config(%s, %s, true)", (name, value))  # parses a list as it was stored
                self._reader.execute(alter)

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
            raise self._error(f"cannot {action}: {_cause(error)}. {advice}".rstrip(". ")) from None

    def _explaining_read(self) -> AbstractContextManager[None]:
        return self._explaining("read the tables", "If the user may not read a table, grant it or add --ignore-table")


def _cause(error: psycopg.Error) -> str:
    return str(error).partition("\n")[0]
