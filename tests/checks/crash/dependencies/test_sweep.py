"""`blumfeld crash-test` against a service with a real database and the built-in HTTP endpoint."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.helpers.databases import PASSWORD, sql

pytestmark = [pytest.mark.interop, pytest.mark.slow]

ORDERS = Path(__file__).parents[4] / "examples" / "crash_test" / "orders.jsonl"
SERVICE = [sys.executable, str(Path(__file__).with_name("payments.py"))]
POSTGRES, HTTP = ["--postgres", "DATABASE_URL"], ["--http", "API_URL"]


@pytest.fixture
def url(database_url):
    sql(database_url, "create table inbox (id text primary key)")
    sql(database_url, "create table totals (customer text primary key, amount numeric)")
    return database_url


def check(scenarios, options, *arguments, **variables):
    command = [sys.executable, "-m", "blumfeld", "crash-test", "--input", f"orders={ORDERS}", "--json", "--timeout=15"]
    command += ["--exactly-once", "--scenario", scenarios, *options, "--", *SERVICE, *arguments]
    environment = {**os.environ, "DATABASE_URL": "", "API_URL": "", **variables}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert done.stdout, done.stderr
    assert PASSWORD not in done.stdout + done.stderr
    return json.loads(done.stdout)


def causes(report):
    return [(finding["kind"], finding["cause"], *finding["places"]) for finding in report["findings"]]


@pytest.mark.parametrize(
    "scenario",
    ["lose-reply", *(pytest.param(name, marks=pytest.mark.full) for name in ("hold-dependency", "fail-dependency"))],
)
def test_a_correct_service_meets_the_fault_at_every_request_to_both_dependencies(url, scenario):
    report = check(scenario, [*POSTGRES, *HTTP], DATABASE_URL=url)
    assert (report["findings"], report["not_checked"], report["checked"]) == ([], [], [scenario])
    notes = {note["note"].partition(";")[0] for note in report["notes"]}
    assert notes >= {"API_URL: tried request 1 of an input", "DATABASE_URL: tried requests 1 to 4 of an input"}
    assert sql(url, "select id from inbox") == []


@pytest.mark.parametrize(
    ("scenario", "bug", "kind", "cause"),
    [
        ("fail-dependency", "skip-errors", "lost", "ignored-failure"),
        ("lose-reply", "key-per-attempt", "duplicated", "unsafe-retry"),
    ],
)
def test_a_bug_in_the_calls_of_an_api_is_found(scenario, bug, kind, cause):
    report = check(scenario, HTTP, bug)
    assert causes(report) == [(kind, cause, "http API_URL")]
    assert any("request 1 to API_URL for" in line for line in report["findings"][0]["timeline"])


def test_a_marker_before_its_effect_is_found_and_no_password_is_kept(url, tmp_path):
    report = check("hold-dependency", [*POSTGRES, "--report", str(tmp_path)], "marker-first", url, DATABASE_URL=url)
    assert causes(report) == [("lost", "skipped-redelivery", "table totals")]
    assert "shop:***@" in report["findings"][0]["command"]
    kept = "".join(path.read_text() for path in tmp_path.rglob("*.*"))
    assert "connecting to postgresql://shop:***@" in kept
    assert PASSWORD not in kept


def test_a_service_that_ignores_the_variable_cannot_change_the_original(url, tmp_path):
    (file := tmp_path / "url").write_text(url)
    report = check("lose-reply", POSTGRES, "url-in-file", DATABASE_URL=url, URL_FILE=str(file))
    assert report["checked"] == []
    assert "the service connected to the original database" in report["not_checked"][0]["reason"]
    assert sql(url, "select id from inbox") == []


def test_a_dependency_that_gets_no_request_is_not_checked(url):
    report = check("lose-reply", [*HTTP, "--dependency", "OTHER_URL"], OTHER_URL=url)
    (gap,) = report["not_checked"]
    assert gap["applies"]
    assert gap["reason"].startswith("OTHER_URL got no request")


@pytest.mark.full
def test_a_correct_service_gets_sigterm_during_a_request(url):
    report = check("sigterm", [*POSTGRES, *HTTP], DATABASE_URL=url)
    assert (report["findings"], report["not_checked"], report["checked"]) == ([], [], ["sigterm"])
    assert not any("not exercised" in note["note"] for note in report["notes"])
