"""The calls of `psql` that are sent to the copy."""

from __future__ import annotations

import shlex

import pytest

from blumfeld.checks.crash.dependencies.psql import install, redirect

pytest.importorskip("psycopg")


@pytest.mark.parametrize(
    ("given", "sent"),
    [
        ("shop -c 'select 1'", "-c 'select 1' -d dbname=copy"),
        ("-U shop shop -tAc 'SELECT 1;'", "-U shop -t -A -c 'SELECT 1;' -d dbname=copy"),
        ("-c '' shop ana", "-c '' -d dbname=copy ana"),
        (r"-d crm -dshop ana -c '\q'", r"-c '\q' -d dbname=copy ana"),
        ("--dbname=shop --command='select version()' --quiet", "--command 'select version()' --quiet -d dbname=copy"),
        ("postgresql://shop@localhost/shop -c ';'", "-c ';' -d 'user=shop dbname=copy host=localhost'"),
        ("'port=5 dbname=shop' -c 'select 1'", "-c 'select 1' -d 'dbname=copy port=5'"),
    ],
)
def test_a_readiness_query_for_the_original_goes_to_the_copy(given, sent):
    assert redirect(shlex.split(given), {"PGDATABASE": "crm"}, "shop", "copy") == shlex.split(sent)


@pytest.mark.parametrize(
    "given",
    [
        "shop",
        "shop -c 'select 1; truncate orders'",
        "shop -c 'select 1 from orders'",
        "shop -c 'select purge()'",
        "shop -c 'select 1' -c 'truncate orders'",
        "shop -c 'select 1' -f reset.sql",
        "crm shop -c 'select 1'",
        "-U shop -d crm -c 'select 1'",
        "postgresql://shop@localhost/crm -c 'select 1'",
    ],
)
def test_any_other_call_is_kept(given):
    assert redirect(shlex.split(given), {"PGDATABASE": "shop"}, "shop", "copy") is None


def test_the_database_may_come_from_the_environment():
    assert redirect(["-c", "select 1"], {"PGDATABASE": "shop"}, "shop", "copy")[-1] == "dbname=copy"


def test_without_a_real_psql_there_is_no_script(tmp_path):
    assert install(str(tmp_path), [("shop", "copy")], {"PATH": str(tmp_path)}) == {}
    assert list(tmp_path.iterdir()) == []
