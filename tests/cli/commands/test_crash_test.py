"""`blumfeld crash-test` against real services: each scenario finds its bug, and passes the correct forms."""

import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from blumfeld.cli.main import cli
from tests.helpers.waiting import wait_until
from tests.testing.examples import assert_shows, shell_steps

ROOT = Path(__file__).parents[3]
EXAMPLE = ROOT / "examples" / "crash_test"
GUIDE = (ROOT / "docs" / "guides" / "crash-test.md").read_text(encoding="utf-8")
SERVICE = [sys.executable, str(ROOT / "tests" / "checks" / "crash" / "service.py")]
ORDERS = ["--input", "orders=orders.jsonl"]
RESET = ["--reset", "rm -f state.db state.db-journal"]
ROWS = "import sqlite3; [print(*row, sep='|') for row in sqlite3.connect('state.db').execute('select * from balance')]"
TABLE = ["--probe", shlex.join([sys.executable, "-S", "-c", ROWS]), *RESET]
BLUMFELD = [sys.executable, "-m", "blumfeld"]


@pytest.fixture(autouse=True)
def _in_a_copy_of_the_example(tmp_path, monkeypatch):
    shutil.copytree(EXAMPLE, tmp_path, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)


def crash_test(*words):
    return subprocess.run([*BLUMFELD, "crash-test", *words], capture_output=True, text=True, check=False)


def check(options, traits):
    """Return the findings as `scenario:kind`, after making sure that every selected scenario was checked."""
    done = crash_test("--json", *options, "--", *SERVICE, *traits.split())
    assert done.returncode in (0, 3), done.stderr + done.stdout
    report = json.loads(done.stdout)
    assert report.keys() == {"findings", "not_checked", "checked", "notes", "masks"}
    assert report["not_checked"] == [], done.stderr
    assert ("the writes outside Kafka met no fault" in done.stdout) == ("--probe" in options)
    assert done.returncode == (3 if report["findings"] else 0)
    return [f"{finding['scenario']}:{finding['kind']}" for finding in report["findings"]]


@pytest.mark.readme
def test_a_kill_before_the_commit_repeats_an_effect():
    options = [*ORDERS, "--exactly-once", "--scenario", "kill-before-commit"]
    report = json.loads(crash_test("--json", *options, "--", *SERVICE).stdout)
    (finding,) = report["findings"]
    assert (finding["scenario"], finding["kind"], report["not_checked"]) == ("kill-before-commit", "duplicated", [])
    assert re.search(r"the broker holds the commit of orders-\d offset \d", "\n".join(finding["timeline"]))


def assert_has_the_guides_finding(kind, output):
    """Compare the parts of a finding that depend neither on timing nor on the other selected scenarios."""
    shown = re.search(rf"^```text\n({kind} in .*?)^```$", GUIDE, re.MULTILINE | re.DOTALL)[1]
    first_input, advice = re.search(r"^  Input:.*", shown, re.MULTILINE)[0], shown[shown.index("  Fix:") :]
    assert_shows(f"...\n{kind} in\n...\n{first_input}\n...\n{advice}...", output)


@pytest.mark.parametrize("name", ["billing.py", "billing_fixed.py", "orders.jsonl"])
def test_the_guide_prints_the_files_of_the_example(name):
    assert f"\n{(EXAMPLE / name).read_text(encoding='utf-8')}```\n" in GUIDE


@pytest.mark.slow
@pytest.mark.full
def test_the_buggy_example_has_both_findings_of_the_guide():
    command, shown = next(shell_steps(GUIDE))
    done = subprocess.run(command, shell=True, capture_output=True, text=True, check=False)
    assert done.returncode == 3, done.stderr + done.stdout
    assert_shows(shown, done.stdout)
    assert_has_the_guides_finding("lost", done.stdout)
    assert_has_the_guides_finding("stuck", done.stdout)


@pytest.mark.slow
def test_the_buggy_example_loses_orders_as_the_readme_shows():
    shown = (ROOT / "README.md").read_text().partition("```text\nlost in ")[2].partition("```")[0]
    command = shown.partition("Repeat:")[2].strip()
    done = subprocess.run(command, shell=True, capture_output=True, text=True, check=False)
    assert done.returncode == 3, done.stderr + done.stdout
    for line in shown.splitlines():
        if line.startswith(("hold-output", "  Input:", "  Fix:", "  Repeat:")):
            assert line in done.stdout
    assert "the broker holds the service's output" in done.stdout
    assert "billed o-1" in done.stdout
    assert "masked because they vary: value.id" in done.stdout
    assert_has_the_guides_finding("lost", done.stdout)


@pytest.mark.slow
def test_the_fixed_example_passes_every_scenario():
    done = crash_test(*ORDERS, "--strict", "--", "python", "billing_fixed.py")
    assert done.returncode == 0, done.stderr + done.stdout
    (shown,) = [step.output for step in shell_steps(GUIDE) if "billing_fixed.py" in step.command]
    assert_shows(shown, done.stdout)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("scenario", "options", "traits", "kind"),
    [
        pytest.param(
            "kill-after-commit",
            [word.replace("balance", "seen") for word in TABLE],
            "table commit-first",
            "lost",
            marks=pytest.mark.full,
        ),
        pytest.param(
            "kill-before-commit", [*TABLE, "--exactly-once"], "table no-dedup", "duplicated", marks=pytest.mark.full
        ),
        ("kill-after-txn-end", ["--exactly-once"], "transactions offsets-outside", "duplicated"),
        pytest.param("sigterm", [], "no-flush", "lost", marks=pytest.mark.full),
        pytest.param("reject-output", [], "ignore-errors", "lost", marks=pytest.mark.full),
        pytest.param("hold-output", [], "notice commit-first", "lost", marks=pytest.mark.full),
        pytest.param("hold-output", [], "long-flush", "lost", marks=pytest.mark.full),
        pytest.param("retry-output", [], "short-flush", "lost", marks=pytest.mark.full),
        ("second-instance", [], "commit-at-revoke", "lost"),
        pytest.param("invalid-json", [], "drop-batch", "lost", marks=pytest.mark.full),
        pytest.param("second-instance", [], "zombie", "stuck", marks=pytest.mark.full),
    ],
)
def test_a_scenario_finds_its_bug(scenario, options, traits, kind):
    assert check([*ORDERS, "--scenario", scenario, *options], traits) == [f"{scenario}:{kind}"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("scenarios", "options", "traits"),
    [
        pytest.param("kill-before-commit,outage,second-instance", [], "consumer-protocol", marks=pytest.mark.full),
        ("kill-before-txn-end,kill-after-txn-end,reject-output,outage", ["--exactly-once"], "transactions"),
        ("kill-before-commit,sigterm,odd-input", [*TABLE, "--exactly-once"], "table"),
        pytest.param("hold-output,reject-output", RESET, "outbox", marks=pytest.mark.full),
    ],
)
def test_a_correct_service_has_no_finding(scenarios, options, traits):
    assert check([*ORDERS, "--scenario", scenarios, *options], traits) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("traits", "causes"),
    [("unconfirmed", ["unconfirmed-dead-letter"]), pytest.param("", [], marks=pytest.mark.full)],
)
def test_a_dead_letter_excuses_a_loss_only_if_it_is_acknowledged_before_the_commit(traits, causes):
    done = crash_test("--json", *ORDERS, "--scenario", "reject-output", "--", *SERVICE, "dead-letters", traits)
    report = json.loads(done.stdout)
    assert ([finding["cause"] for finding in report["findings"]], report["not_checked"]) == (causes, [])
    assert {"scenario": "reject-output", "note": "orders.dlq was taken for a dead letter topic"} in report["notes"]


@pytest.mark.slow
@pytest.mark.full
def test_a_commit_of_the_highest_finished_offset_is_found_whichever_partition_arrives_first():
    service = [sys.executable, str(Path(SERVICE[1]).with_name("workers.py")), "o-105"]
    done = crash_test("--json", *ORDERS, "--scenario", "hold-output", "--timeout", "15", "--", *service)
    assert [(finding["kind"], *finding["places"]) for finding in json.loads(done.stdout)["findings"]] == [
        ("lost", "invoices")
    ]


@pytest.mark.slow
def test_schema_encoded_records_on_a_seeded_broker():
    fields = [{"name": name, "type": "string"} for name in ("id", "customer", "total")]
    schema = {"type": "record", "name": "Order", "fields": fields}
    Path("seed.json").write_text(json.dumps({"schemas": {"orders-value": {"schema": schema}}}))
    options = ["--registry", "--seed", "seed.json", "--scenario", "reject-output"]
    done = crash_test(*ORDERS, *options, "--", *SERVICE, "avro", "ignore-errors")
    assert done.returncode == 3, done.stderr + done.stdout
    assert "12 records in invoices; masked because they vary: value.id\n" in done.stdout
    assert '"order": "o-1' in done.stdout.partition("Missing:")[2]


@pytest.mark.slow
@pytest.mark.full
def test_a_table_topic_is_fed_before_the_faults():
    customers = ({"key": name, "value": {"id": name, "city": "Graz"}} for name in ("ana", "ben", "chi", "dev", "eli"))
    Path("customers.jsonl").write_text("\n".join(map(json.dumps, customers)))
    options = ["--input", "customers=customers.jsonl", *ORDERS, *RESET, "--scenario", "kill-after-commit,odd-input"]
    assert check(options, "join") == []


@pytest.mark.slow
def test_a_finding_can_be_accepted_in_one_scenario():
    options = ["--scenario", "tombstone,invalid-json,invalid-utf8", "--accept", "tombstone:stuck"]
    report = json.loads(crash_test("--json", *ORDERS, *options, "--", "python", "billing.py").stdout)
    (finding,) = report["findings"]
    assert (finding["scenario"], finding["kind"]) == ("invalid-json", "stuck")
    assert finding["inputs"][0]["source"].endswith("with a value that is invalid JSON")
    assert any("JSONDecodeError" in line for line in finding["output"])
    assert finding["command"].endswith("--accept tombstone:stuck --scenario invalid-json -- python billing.py")
    assert [entry["scenario"] for entry in report["not_checked"]] == ["invalid-utf8"]


@pytest.mark.slow
@pytest.mark.full
def test_a_service_that_ignores_sigterm():
    assert check([*ORDERS, "--scenario", "sigterm", "--timeout", "10"], "ignore-sigterm") == ["sigterm:no-exit"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "traits", "reason"),
    [
        pytest.param(["--timeout", "10"], "no-commit", "committed no offset", marks=pytest.mark.full),
        pytest.param(["--timeout", "10"], "table", "Show its effects with --probe", marks=pytest.mark.full),
        pytest.param(TABLE[:2], "table", "clear it with --reset", marks=pytest.mark.full),
        (["--reset", "echo no database >&2; exit 7"], "", "--reset exited with code 7: no database"),
        (["--probe", "false"], "", "--probe exited with code 1"),
    ],
)
def test_what_cannot_be_checked_does_not_pass(options, traits, reason):
    done = crash_test("--json", *ORDERS, *options, "--", *SERVICE, *traits.split())
    report = json.loads(done.stdout)
    assert (done.returncode, report["findings"], len(report["not_checked"])) == (1, [], 20)
    assert all(reason in entry["reason"] for entry in report["not_checked"]), report


def is_alive(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.parametrize(("number", "prefix"), [(signal.SIGINT, "setsid"), (signal.SIGKILL, "")])
def test_no_process_of_the_service_survives_the_command(number, prefix):
    script = f"trap '' TERM INT; {prefix} sleep 100 & echo $$ $! > pids.new; mv pids.new pids; wait"
    with subprocess.Popen([*BLUMFELD, "crash-test", *ORDERS, "--", "sh", "-c", script]) as command:
        wait_until(Path("pids").exists)
        command.send_signal(number)
    assert command.returncode in (128 + number, -number)
    wait_until(lambda: not any(map(is_alive, Path("pids").read_text().split())))


@pytest.mark.parametrize(
    ("options", "environment", "message"),
    [
        ([*ORDERS, "--data", "data"], {}, "never uses your data"),
        ([*ORDERS, "--set", "log.dirs=data"], {}, "log.dirs is set"),
        (ORDERS, {"KAFKA_METADATA_LOG_DIR": "data"}, "metadata.log.dir is set"),
        (ORDERS, {"BLUMFELD_MOUNTED_DATA": "data"}, "BLUMFELD_MOUNTED_DATA is set"),
        (["--input", "orders.jsonl"], {}, "TOPIC=FILE"),
        (["--input", "orders=missing.jsonl"], {}, "cannot read missing.jsonl"),
        (["--input", "orders=billing.py"], {}, "billing.py:1: invalid JSON"),
        (["--input", f"orders={os.devnull}"], {}, "has no records"),
        (["--input", "two words=orders.jsonl"], {}, "two words"),
        ([*ORDERS, "--scenario", "kill"], {}, "choose from hold-output"),
        ([*ORDERS, "--accept", "tombstone"], {}, "expected SCENARIO:KIND"),
        ([*ORDERS, "--http-response", "{}"], {}, "--http-response needs --http"),
        ([*ORDERS, "--ignore-table", "locks"], {}, "--ignore-table needs --postgres"),
        ([*ORDERS, "--allow-remote"], {}, "--allow-remote needs"),
        ([*ORDERS, "--dependency", "DB_URL"], {"DB_URL": None}, "DB_URL is not set"),
    ],
)
def test_bad_options_are_refused_before_anything_runs(options, environment, message):
    result = CliRunner().invoke(cli, ["crash-test", *options, "--", "touch", "ran"], env=environment)
    assert result.exit_code == 2
    assert message in result.output
    assert not Path("data").exists()
    assert not Path("ran").exists()


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--dependency DB_URL", "add --allow-remote"),
        ("--postgres DB_URL", "add --allow-remote"),
        ("--allow-remote --dependency DB_URL --http DB_URL", "DB_URL is named twice"),
        ("--allow-remote --dependency {busy}=127.0.0.1:{port}", "cannot listen on port"),
    ],
)
def test_a_dependency_is_refused_before_any_connection(options, message, monkeypatch):
    monkeypatch.setattr("blumfeld.checks.crash.dependencies.addresses._is_local", lambda _: False)
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_server(("127.0.0.1", 0)) as busy:
        port = server.getsockname()[1]
        words = options.format(port=port, busy=busy.getsockname()[1]).split()
        environment = {"DB_URL": f"postgresql://127.0.0.1:{port}/shop"}
        result = CliRunner().invoke(cli, ["crash-test", *ORDERS, *words, "--", "true"], env=environment)
        assert (result.exit_code, message in result.output) == (2, True), result.output
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()
