"""The copies of `--postgres` and their rows, on a real server."""

from __future__ import annotations

from contextlib import closing, contextmanager
from urllib.parse import urlsplit

import psycopg
import pytest

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.dependencies import postgres, tables
from blumfeld.checks.crash.dependencies.postgres import PREFIX, Postgres
from tests.helpers.databases import PASSWORD, sql

pytestmark = pytest.mark.interop


@contextmanager
def copied(url, ignored=(), **variables):
    """Yield the copies of a database, and the URL of the first run's copy."""
    with closing(Postgres("DB_URL", {"DB_URL": url, **variables}, ignored)) as copies:
        copies.open()
        copies.unlock()
        copies.reset()
        yield copies, copies.variables()["DB_URL"]


def refusal(url):
    with pytest.raises(NotChecked) as raised, copied(url):
        pass
    return str(raised.value)


def rows(copies):
    return list(map(str, copies.effects(is_final=True)))


def database_names(server):
    return set(sql(f"{server}/postgres", "select datname from pg_database"))


def test_each_run_starts_from_the_unchanged_original(postgres_server, database_url):
    sql(database_url, "create schema app; create table app.t (t int, id text primary key)")
    sql(database_url, f"alter database {urlsplit(database_url).path[1:]} set search_path = other, app")
    sql(database_url, "insert into t values (1, 'a')")
    before = database_names(postgres_server)
    with copied(database_url) as (copies, url), closing(psycopg.connect(url)), psycopg.connect(database_url):
        sql(url, "update t set t = 2")
        assert rows(copies) == ['table app.t: key a, {"t":2,"id":"a"}']
        copies.reset()
        assert rows(copies) == ['table app.t: key a, {"t":1,"id":"a"}']
    assert sql(database_url, "select t from t") == [1]
    assert database_names(postgres_server) == before


def test_a_setting_may_refer_to_an_object_of_the_database(database_url):
    sql(database_url, "create text search configuration fr (copy = french)")
    sql(database_url, f"alter database {urlsplit(database_url).path[1:]} set default_text_search_config = 'public.fr'")
    with copied(database_url) as (copies, url):
        assert not copies.has_seen_session()
        assert sql(url, "show default_text_search_config") == ["public.fr"]


def test_new_tables_are_read_unless_they_are_ignored_or_locked(database_url):
    with copied(database_url, ["jobs.*", "locks", "typo"]) as (copies, url):
        sql(url, "create schema jobs; create table jobs.a as select 1; create table locks as select 1")
        sql(url, 'create table "A %s" (n int) partition by list (n); create table part partition of "A %s" default')
        with psycopg.connect(url) as service:
            sql(url, 'insert into "A %s" values (1)')
            service.execute("lock table part")
            assert copies.effects() == []
        assert rows(copies) == ['table A %s: {"n":1}']
        assert copies.unmatched_tables == ["typo"]


def test_only_the_changes_of_a_large_table_are_effects(database_url, monkeypatch):
    sql(database_url, "create table t (id int primary key, n int); insert into t select generate_series(1, 300), 0")
    sql(database_url, "vacuum freeze t")
    with copied(database_url) as (copies, url):
        assert rows(copies) == []
        sql(url, "update t set n = 1 where id = 1; delete from t where id = 2; insert into t values (301, 1)")
        assert rows(copies) == ['table t: {"id":1,"n":1}', 'table t: {"deleted":{"id":2}}', 'table t: {"id":301,"n":1}']
        originals = copies.pin_updated_rows()
        copies.reset()
        assert rows(copies) == list(map(str, originals)) == ['table t: {"id":1,"n":0}']
        monkeypatch.setattr(tables, "MAX_ROWS", 3)
        sql(copies.variables()["DB_URL"], "update t set n = 1 where id <= 4")
        with pytest.raises(NotChecked, match="--ignore-table t"):
            copies.effects()


def test_open_and_closed_sessions_on_the_copy_are_seen(database_url):
    with copied(database_url) as (copies, url):
        copies.effects()
        sql(database_url, "select 1")
        assert not copies.has_seen_session()
        with psycopg.connect(url):
            assert copies.has_seen_session()
        assert copies.has_seen_session()


def test_only_abandoned_copies_are_dropped(postgres_server, database_url):
    admin = f"{postgres_server}/postgres"
    sql(admin, f"create database {PREFIX}0123456789abcdef_1")
    with copied(database_url):
        kept = database_names(postgres_server)
        with copied(database_url) as (_, url):
            owner = urlsplit(url).path[1:].removesuffix("_1")
            # To the server, this is the same as SIGKILL for crash-test.
            sql(
                admin,
                f"select pg_terminate_backend(pid, 60000) from pg_stat_activity where application_name = '{owner}'",
            )
            sql(admin, f"alter database {owner}_1 rename to saved")
            with copied(database_url):
                pass
            assert database_names(postgres_server) == kept | {"saved"}


def test_a_jdbc_url_takes_its_credentials_from_variables_with_its_prefix(postgres_server):
    server = f"jdbc:postgresql://127.0.0.1:{urlsplit(postgres_server).port}"
    original = f"{server}/postgres?reWriteBatchedInserts=true"
    assert "set PGUSER and PGPASSWORD" in refusal(original)
    with copied(original, DB_USERNAME="shop", DB_PASSWORD=PASSWORD) as (_, url):
        assert url.startswith(f"{server}/{PREFIX}")
        assert url.endswith("?reWriteBatchedInserts=true")


def test_the_advice_for_missing_rights_works(database_url):
    sql(database_url, f"create role clerk login password '{PASSWORD}'; create table t as select 1 n")
    url = database_url.replace("//shop:", "//clerk:")
    sql(database_url, refusal(url).partition("run: ")[2])
    assert "permission denied for table t" in refusal(url)
    with copied(url, ["t"]) as (copies, _):
        assert rows(copies) == []


def test_a_database_that_is_missing_busy_or_large_is_refused(database_url, monkeypatch):
    assert "does not exist" in refusal(f"{database_url}_typo")
    with psycopg.connect(database_url, application_name="editor") as other:
        assert f"editor with backend PID {other.info.backend_pid}" in refusal(database_url)
    monkeypatch.setattr(postgres, "MAX_DATABASE_BYTES", 1 << 20)
    assert "the limit is 1 MiB" in refusal(database_url)


def test_every_variable_that_names_the_original_leads_to_the_copy(postgres_server, database_url):
    name, port = urlsplit(database_url).path[1:], urlsplit(database_url).port
    others = {"DSN": f"host=localhost port={port} dbname={name}", "PGDATABASE": name, "OTHER": f"{postgres_server}/x"}
    with copied(database_url, **others) as (copies, _):
        for variables in copies.variables(), copies.variables(proxy_port=1):
            assert variables.keys() == {"DB_URL", "DSN", "PGDATABASE"}
            assert all(PREFIX in value for value in variables.values())
