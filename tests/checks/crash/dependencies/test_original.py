"""The protection of the original database, on a real server."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlsplit

import psutil
import psycopg
import pytest

from blumfeld.checks.crash import NotChecked, OriginalReached
from blumfeld.checks.crash.dependencies import postgres
from blumfeld.checks.crash.dependencies.postgres import Postgres
from blumfeld.checks.crash.dependencies.servers import Dependencies
from blumfeld.checks.crash.processes import Instance
from blumfeld.checks.crash.run import Run
from tests.helpers.databases import PASSWORD, postgres_programs, sql
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.interop

ORDERS = Path(__file__).parents[4] / "examples" / "crash_test" / "orders.jsonl"
SERVICE = [sys.executable, str(Path(__file__).with_name("migrating.py"))]
TABLES = "select tablename from pg_tables where schemaname = 'public'"


@pytest.fixture(scope="module", autouse=True)
def _without_autovacuum(postgres_server):
    """An autovacuum worker that visits a locked database waits too, and `waiting_count` would take it for a client."""
    for statement in ("alter system set autovacuum = off", "select pg_reload_conf()"):
        sql(f"{postgres_server}/postgres", statement)
    yield
    for statement in ("alter system reset autovacuum", "select pg_reload_conf()"):
        sql(f"{postgres_server}/postgres", statement)


def name_of(url):
    return urlsplit(url).path[1:]


def waiting_count(server):
    return sql(f"{server}/postgres", "select count(*) from pg_locks where not granted")[0]


@contextmanager
def opened(url):
    """Yield the copies of a database, which is locked, and the notes."""
    with closing(Postgres("DB_URL", {"DB_URL": url})) as copies:
        notes = copies.open()
        copies.reset()
        yield copies, notes


@contextmanager
def crash_test(directory, other_url, moment, option="DB_URL", scenario="sigterm", **variables):
    (directory / "other-url").write_text(other_url)
    command = [sys.executable, "-m", "blumfeld", "crash-test", "--input", f"orders={ORDERS}", "--json", "--timeout=15"]
    command += ["--scenario", scenario, "--postgres", option, "--", *SERVICE, moment]
    with subprocess.Popen(command, cwd=directory, env=os.environ | variables, stdout=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.terminate()


def result(process):
    report = json.loads(process.communicate()[0])
    return process.returncode, report


@pytest.mark.parametrize(
    "moment",
    [pytest.param("start", marks=pytest.mark.full), "background", pytest.param("input", marks=pytest.mark.full)],
)
def test_a_service_is_killed_before_it_can_change_the_original(database_url, tmp_path, moment):
    with crash_test(tmp_path, database_url, moment, DB_URL=database_url) as process:
        code, report = result(process)
    assert (code, report["checked"]) == (1, [])
    assert "the service connected to the original database" in report["not_checked"][0]["reason"]
    assert sql(database_url, TABLES) == []


@pytest.mark.parametrize("moment", ["start-2", pytest.param("start-3", marks=pytest.mark.full)])
def test_a_later_write_ends_the_test(database_url, tmp_path, moment):
    with crash_test(tmp_path, database_url, moment, DB_URL=database_url) as process:
        code, report = result(process)
    assert (code, report["checked"]) == (1, [])
    assert "was written to during the test (the schema)" in report["not_checked"][0]["reason"]


@pytest.mark.parametrize("scenario", [pytest.param("tombstone", marks=pytest.mark.full), "odd-input"])
def test_a_later_write_does_not_hide_a_finding(database_url, tmp_path, scenario):
    with crash_test(tmp_path, database_url, "odd-record", scenario=scenario, DB_URL=database_url) as process:
        code, report = result(process)
    assert (code, [(found["scenario"], found["cause"]) for found in report["findings"]]) == (
        1,
        [(scenario, "blocking-record")],
    )
    assert "was written to during the test" in report["not_checked"][0]["reason"]


def test_after_sigkill_the_lock_lasts_until_the_service_is_dead(postgres_server, database_url, tmp_path):
    with crash_test(tmp_path, database_url, "start", DB_URL=database_url) as process:
        wait_until(lambda: waiting_count(postgres_server))
        (guard,) = (child for child in psutil.Process(process.pid).children() if "read group" in str(child.cmdline()))
        guard.suspend()  # as on a busy machine
        try:
            process.kill()
            process.wait()
            assert waiting_count(postgres_server)
        finally:
            guard.resume()
    assert sql(database_url, TABLES) == []


@pytest.mark.full
def test_separate_variables_pass_beside_a_health_check_and_another_database(postgres_server, database_url, tmp_path):
    variables = {"DB_HOST": "localhost", "DB_PORT": str(urlsplit(database_url).port), "DB_NAME": name_of(database_url)}
    variables |= {"DB_USER": "shop", "DB_PASSWORD": PASSWORD}
    sql(database_url, f"create database {name_of(database_url)}_other")
    with crash_test(tmp_path, f"{database_url}_other", "start", "DB_HOST:DB_PORT:DB_NAME", **variables) as process:
        wait_until((tmp_path / "starts").exists)
        assert sql(database_url, TABLES) == []
        code, report = result(process)
    assert (code, report["checked"], report["not_checked"]) == (0, ["sigterm"], [])
    assert sql(database_url, TABLES) == []


def test_only_a_connection_without_a_session_is_taken_to_wait(postgres_server, database_url, monkeypatch):
    monkeypatch.setattr(postgres, "MAX_LOGIN_S", -1)
    server = ("127.0.0.1", urlsplit(database_url).port)
    with ThreadPoolExecutor() as pool, opened(database_url) as (copies, notes), ExitStack() as sessions:
        assert notes == []
        assert not copies.is_blocking(lambda: {1: server}, proxy_port=1)
        health_check = pool.submit(sql, database_url, "select 1")
        wait_until(copies.describe_waiting)
        for url in copies.variables()["DB_URL"], f"{postgres_server}/postgres":
            sessions.enter_context(closing(psycopg.connect(url)))
        peers = {1: ("127.0.0.1", 1), 2: server, 3: ("127.0.0.1", 2), 4: ("192.0.2.1", server[1])}
        assert not copies.is_blocking(lambda: peers, proxy_port=1)
        with pytest.raises(OriginalReached, match="Take every address of this database from DB_URL"):
            wait_until(lambda: copies.is_blocking(lambda: {**peers, 5: server}, proxy_port=1))
        copies.unlock()
        assert health_check.result() == [1]


def test_a_client_that_waits_for_another_original_does_not_hide_the_service(postgres_server, database_url, monkeypatch):
    monkeypatch.setattr(postgres, "MAX_LOGIN_S", -1)
    sql(database_url, f"create database {name_of(database_url)}_other")
    with ThreadPoolExecutor() as pool, opened(database_url) as (copies, _), opened(f"{database_url}_other"):
        for url in database_url, f"{database_url}_other":
            pool.submit(sql, url, "select 1")
        wait_until(lambda: waiting_count(postgres_server) == 2)
        with pytest.raises(OriginalReached):
            wait_until(lambda: copies.is_blocking(lambda: {1: ("127.0.0.1", 1)}, proxy_port=1))


def test_pg_isready_of_the_service_succeeds_while_the_original_stays_locked(postgres_server, database_url):
    # Without a timeout, only the server's answer ends pg_isready.
    command = [str(postgres_programs() / "pg_isready"), "--timeout=0", "-d", database_url]
    service = Instance()
    with ThreadPoolExecutor() as pool, opened(database_url) as (copies, _), ExitStack() as cleanup:
        users_tool = pool.submit(sql, database_url, "select 1")
        wait_until(copies.describe_waiting)
        copies.answer_pings(lambda: service.is_running("pg_isready"))
        cleanup.callback(service.kill)
        service.start(command, os.environ, print)
        wait_until(lambda: waiting_count(postgres_server) == 2)
        copies.answer_pings(lambda: service.is_running("pg_isready"))
        wait_until(service.has_stopped)
        assert (service.exit_code, waiting_count(postgres_server)) == (0, 1)
        copies.unlock()
        assert users_tool.result() == [1]


@contextmanager
def locked(url):
    """Yield the dependencies of a run whose original is locked, and an instance that is killed before the unlock."""
    with closing(Dependencies({"DB_URL": url}, {}, allows_remote=False)) as dependencies, ExitStack() as cleanup:
        dependencies.add_postgres("DB_URL", ())
        dependencies.open()
        dependencies.reset()
        instance = Instance()
        cleanup.callback(instance.kill)
        yield dependencies, instance


def shell(dependencies, instances, command, timeout_s=15):
    service = SimpleNamespace(dependencies=dependencies, timeout_s=timeout_s)
    run = SimpleNamespace(service=service, broker=SimpleNamespace(environment=os.environ), instances=instances)
    return Run.shell(run, "--probe", command)


def test_pg_isready_of_a_shell_command_succeeds_but_its_write_waits(database_url):
    ping = f"{postgres_programs()}/pg_isready --timeout=0 -d {database_url}"
    with locked(database_url) as (dependencies, _):
        shell(dependencies, {}, f"sh -c '{ping} && true' && exec {ping}")
        with pytest.raises(NotChecked, match="did not finish"):
            shell(dependencies, {}, f"{postgres_programs()}/psql {database_url} -c 'create table t ()'", 0.2)
    assert sql(database_url, TABLES) == []


def test_only_a_readiness_query_of_psql_is_answered_while_the_original_is_locked(database_url, monkeypatch):
    monkeypatch.setenv("PATH", str(postgres_programs()), prepend=os.pathsep)
    with locked(database_url) as (dependencies, service):
        assert shell(dependencies, {}, f"psql {database_url} -tAc 'SELECT 1'") == "1\n"
        assert shell(dependencies, {}, """echo 'select 2' | psql -tA "$DB_URL" """) == "2\n"
        service.start(["psql", database_url, "-c", r"\q"], dependencies.service_environment(os.environ), print)
        wait_until(service.has_stopped)
        assert (service.exit_code, dependencies.describe_waiting()) == (0, "")
        with pytest.raises(NotChecked, match="password authentication failed"):
            shell(dependencies, {}, f"psql {database_url.replace(PASSWORD, 'wrong')} -c 'select 1'")


def test_pg_isready_of_a_probe_does_not_hide_a_migration(postgres_server, database_url, monkeypatch):
    monkeypatch.setattr(postgres, "MAX_LOGIN_S", -1)
    ping = [postgres_programs() / "pg_isready", "--timeout=15", "-d", database_url]
    with ExitStack() as cleanup, locked(database_url) as (dependencies, service):
        service.start([f"{postgres_programs()}/psql", database_url, "-c", "create table t ()"], os.environ, print)
        cleanup.enter_context(subprocess.Popen(ping))
        wait_until(lambda: waiting_count(postgres_server) == 2)
        with pytest.raises(OriginalReached, match="can wait for the server with pg_isready"):
            dependencies.answer_pings([service], lambda program: program == "pg_isready")
        assert "with pg_isready" in dependencies.describe_waiting()
    assert sql(database_url, TABLES) == []


def test_the_default_database_is_the_copy_if_the_user_has_the_name_of_the_original(postgres_server):
    sql(f"{postgres_server}/postgres", "create database shop")
    try:
        with opened(f"{postgres_server}/shop") as (copies, _):
            assert copies.variables()["PGDATABASE"] == name_of(copies.variables()["DB_URL"])
    finally:
        sql(f"{postgres_server}/postgres", "drop database shop")


def test_a_waiting_drop_of_the_original_is_cancelled(postgres_server, database_url, monkeypatch):
    monkeypatch.setattr(postgres, "MAX_LOGIN_S", -1)
    with ThreadPoolExecutor() as pool, opened(database_url) as (copies, _):
        drop = pool.submit(sql, f"{postgres_server}/postgres", f"drop database {name_of(database_url)}")
        with pytest.raises(OriginalReached):
            wait_until(lambda: copies.is_blocking(lambda: {1: ("127.0.0.1", 1)}, proxy_port=1))
    assert isinstance(drop.exception(), psycopg.errors.AdminShutdown)
    assert sql(database_url, TABLES) == []


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_drop_that_still_waits_when_the_run_ends_is_cancelled(postgres_server, database_url, is_interrupted):
    with ThreadPoolExecutor() as pool, opened(database_url) as (copies, _):
        drop = pool.submit(sql, f"{postgres_server}/postgres", f"drop database {name_of(database_url)}")
        wait_until(copies.describe_waiting)
        if not is_interrupted:
            copies.require_unchanged(is_final=False)
    assert isinstance(drop.exception(), psycopg.errors.AdminShutdown)
    assert sql(database_url, TABLES) == []


def as_owner(url):
    """Give a database to a new role that is no superuser, and return its URL for that role."""
    name = name_of(url)
    sql(url, f"create role {name} login createdb password '{PASSWORD}'; alter database {name} owner to {name}")
    return url.replace("//shop:", f"//{name}:")


def catalog_row(server, name):
    columns = "oid, datname, datdba, datistemplate, datallowconn, datacl"
    return sql(f"{server}/postgres", f"select ({columns})::text from pg_database where datname = '{name}'")


@pytest.mark.parametrize("is_superuser", [False, True])
@pytest.mark.parametrize(
    ("statement", "ending"),
    [
        ("drop database {}", "close"),
        ("drop database {}", "signal"),
        ("drop database if exists {} with (force)", "unlock"),
        ("alter database {} allow_connections false", "unlock"),
        ("revoke connect on database {} from public", "close"),
    ],
)
def test_a_waiting_statement_of_any_role_fails(postgres_server, database_url, statement, ending, is_superuser):
    url, name = database_url if is_superuser else as_owner(database_url), name_of(database_url)
    before = catalog_row(postgres_server, name)
    with ThreadPoolExecutor() as pool, opened(url) as (copies, _):
        change = pool.submit(sql, f"{postgres_server}/postgres", statement.format(name))
        wait_until(lambda: waiting_count(postgres_server))
        if ending == "unlock":
            copies.unlock()
        if ending == "signal":  # it leaves a result unread
            copies._admin.pgconn.send_query(b"select 1")
    assert isinstance(change.exception(), psycopg.Error)
    assert catalog_row(postgres_server, name) == before


def test_a_signal_does_not_leave_the_original_a_template(postgres_server, database_url, monkeypatch):
    url, name = as_owner(database_url), name_of(database_url)
    before = catalog_row(postgres_server, name)
    with ThreadPoolExecutor() as pool, opened(url) as (copies, _):
        pool.submit(sql, f"{postgres_server}/postgres", f"drop database {name}")
        wait_until(lambda: waiting_count(postgres_server))
        execute = copies._admin.execute

        def interrupt_while_marked(*arguments):
            if catalog_row(postgres_server, name) != before:
                signal.raise_signal(signal.SIGINT)
            return execute(*arguments)

        with monkeypatch.context() as patch:
            patch.setattr(copies._admin, "execute", interrupt_while_marked)
            with pytest.raises(KeyboardInterrupt):
                copies.unlock()
    assert catalog_row(postgres_server, name) == before


def test_a_waiting_copy_of_the_original_is_not_cancelled(postgres_server, database_url):
    name = name_of(database_url)
    with ThreadPoolExecutor() as pool, opened(database_url):
        copy = pool.submit(sql, f"{postgres_server}/postgres", f"create database {name}_other template {name}")
        wait_until(lambda: waiting_count(postgres_server))
    assert copy.result() == []


def test_a_rename_by_another_role_is_noticed_and_leaves_no_template(postgres_server, database_url):
    name = name_of(database_url)
    with ThreadPoolExecutor() as pool, opened(as_owner(database_url)) as (copies, _):
        pool.submit(sql, f"{postgres_server}/postgres", f"alter database {name} rename to {name}_old")
        wait_until(copies.describe_waiting)
        with pytest.raises(OriginalReached, match="dropped or renamed"):
            copies.require_unchanged(is_final=True)
    assert sql(f"{database_url}_old", "select datistemplate from pg_database where datname = current_catalog") == [
        False
    ]


@pytest.mark.full
def test_an_interrupted_test_says_that_the_original_is_gone(postgres_server, database_url, tmp_path):
    with crash_test(tmp_path, database_url, "never", DB_URL=database_url) as process:
        wait_until((tmp_path / "starts").exists)
        sql(database_url, "select 1")  # this waits until the lock has ended
        sql(f"{postgres_server}/postgres", f"drop database {name_of(database_url)}")
        process.terminate()
        code, report = result(process)
    assert (code, "was dropped or renamed" in report["not_checked"][0]["reason"]) == (1, True)


@pytest.mark.parametrize(("is_recreated", "is_watched"), [(False, True), (True, True), (False, False)])
def test_a_later_drop_of_the_original_is_noticed(postgres_server, database_url, is_recreated, is_watched, monkeypatch):
    if not is_watched:
        monkeypatch.setenv("PGOPTIONS", "-c track_counts=off")
    with opened(database_url) as (copies, _):
        copies.unlock()
        sql(f"{postgres_server}/postgres", f"drop database {name_of(database_url)}")
        if is_recreated:
            sql(f"{postgres_server}/postgres", f"create database {name_of(database_url)}")
        with pytest.raises(OriginalReached, match="dropped or renamed"):
            copies.require_unchanged(is_final=True)


def test_a_session_on_the_copy_that_waits_for_the_lock_is_noticed(database_url):
    with ThreadPoolExecutor() as pool, opened(database_url) as (copies, _):
        sql(copies.variables()["DB_URL"], "create table t (n int)")
        sql(copies.variables()["DB_URL"], "create index concurrently on t (n)")
        assert not copies.is_copy_delayed()
        create_slot = "select from pg_create_logical_replication_slot('outbox', 'pgoutput', temporary => true)"
        slot = pool.submit(sql, copies.variables()["DB_URL"], create_slot)
        wait_until(copies.is_copy_delayed)
        copies.unlock()
        slot.result()


def test_a_parallel_crash_test_waits_for_its_turn(postgres_server, database_url):
    def second():
        with opened(database_url) as (copies, notes):
            copies.require_unchanged(is_final=True)
            return notes

    with ThreadPoolExecutor() as pool, opened(database_url) as (copies, _):
        parallel = pool.submit(second)
        wait_until(lambda: waiting_count(postgres_server))
        assert copies.describe_waiting() == ""
        copies.reset()
        copies.require_unchanged(is_final=True)
        assert parallel.result() == []


def test_the_maintenance_database_can_be_the_original(postgres_server, monkeypatch):
    monkeypatch.setattr(postgres, "MAX_LOGIN_S", -1)
    direct, proxied = ("127.0.0.1", urlsplit(postgres_server).port), ("127.0.0.1", 1)
    before = sql(f"{postgres_server}/postgres", "select datname from pg_database order by 1")
    with ThreadPoolExecutor() as pool, opened(f"{postgres_server}/postgres") as (copies, notes):
        assert notes == []
        session = pool.submit(sql, f"{postgres_server}/postgres", "select 1")
        with pytest.raises(OriginalReached):
            wait_until(lambda: copies.is_blocking(lambda: {1: proxied, 2: direct}, proxy_port=1))
        assert not copies.is_blocking(lambda: {1: proxied}, proxy_port=1)
        assert session.result() == [1]
    assert set(sql(f"{postgres_server}/postgres", "select datname from pg_database")) <= set(before)


def test_a_user_who_cannot_lock_is_told_so_and_writes_are_noticed(database_url):
    name = name_of(database_url)
    sql(database_url, f"create role {name} login createdb password '{PASSWORD}'; alter database {name} is_template on")
    sql(database_url, f"create table t as select 1 n; grant select on t to {name}")
    with opened(database_url.replace("//shop:", f"//{name}:")) as (copies, notes):
        assert notes == [
            (
                f"the original database {name} is only watched for writes, because it cannot be locked: "
                f"must be owner of database {name}"
            )
        ]
        sql(database_url, "select from t; analyze")
        sql(database_url, "vacuum")
        copies.require_unchanged(is_final=True)
        sql(database_url, "delete from t")
        with pytest.raises(OriginalReached, match=r"\(the table t\)"):
            copies.require_unchanged(is_final=True)


def test_a_timeout_of_the_role_does_not_end_the_lock(postgres_server, database_url):
    name = name_of(database_url)
    url = as_owner(database_url)
    sql(database_url, f"alter role {name} in database postgres set idle_in_transaction_session_timeout = 1")
    with ThreadPoolExecutor() as pool, opened(url) as (copies, _):
        pool.submit(sql, database_url, "select 1")
        wait_until(copies.describe_waiting)
