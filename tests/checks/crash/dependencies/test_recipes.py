"""The guide's commands for PostgreSQL and Redis, and the outbox example, on real servers."""

from __future__ import annotations

import json

import pytest

from tests.frameworks.recipes import EXAMPLE, copy_services, printed_command, run
from tests.helpers.databases import PASSWORD, sql

pytestmark = pytest.mark.interop


@pytest.fixture
def crash_test(database_url, tmp_path):
    """A function that runs the PostgreSQL recipe with the given service and options."""
    copy_services(tmp_path)
    sql(database_url, (EXAMPLE / "schema.sql").read_text())
    command, variables = printed_command("PostgreSQL"), {"DATABASE_URL": database_url}
    return lambda service, options: run(command.replace("python outbox.py", service), options, tmp_path, variables)


def test_the_dual_write_loses_an_invoice_and_no_report_has_the_password(crash_test, tmp_path):
    service = "sh -c 'echo $DATABASE_URL; exec python dual_write.py'"
    done = crash_test(service, "--json --report kept --timeout 15 --scenario lose-reply")
    assert done.returncode == 3, done.stdout + done.stderr
    assert [(found["kind"], *found["places"]) for found in json.loads(done.stdout)["findings"]] == [
        ("lost", "invoices")
    ]
    kept = "".join(path.read_text() for path in (tmp_path / "kept").rglob("*") if path.is_file())
    assert "shop:***@" in kept
    assert PASSWORD not in kept + done.stdout + done.stderr


def test_the_outbox_passes_and_leaves_the_original_empty(crash_test, database_url):
    done = crash_test("python outbox.py", "--scenario lose-reply")
    assert done.returncode == 0, done.stdout + done.stderr
    assert sql(database_url, "select id from orders") == []


def test_the_redis_recipe(redis_port, tmp_path):
    copy_services(tmp_path)
    variables = {"REDIS_URL": f"redis://localhost:{redis_port}/0"}
    done = run(printed_command("Redis"), "--scenario lose-reply", tmp_path, variables)
    assert done.returncode == 0, done.stdout + done.stderr
