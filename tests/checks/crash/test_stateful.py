"""`blumfeld crash-test` on real services with state, batches and several topics, and its files after a signal."""

import json
import signal
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

pytestmark = pytest.mark.slow
ORDERS = Path(__file__).parents[3] / "examples" / "crash_test" / "orders.jsonl"


def command(options, form):
    service = [sys.executable, str(Path(__file__).with_name("stateful.py")), form]
    return [
        sys.executable,
        "-m",
        "blumfeld",
        "crash-test",
        "--input",
        f"orders={ORDERS}",
        *options.split(),
        "--",
        *service,
    ]


@pytest.mark.parametrize(
    ("form", "options", "expected"),
    [
        ("memory", "--scenario kill-after-commit", [("wrong", "forgotten-state", "totals")]),
        pytest.param(
            "unchecked", "--scenario reject-output", [("lost", "ignored-error", "letters")], marks=pytest.mark.full
        ),
        ("unchecked", "--scenario reject-output --ignore-topic letters", []),
        pytest.param(
            "retry", "--scenario kill-after-commit", [("lost", "early-commit", "invoices")], marks=pytest.mark.full
        ),
        ("batches", "--scenario kill-before-commit", []),
    ],
)
def test_the_verdict(form, options, expected):
    done = subprocess.run(command(f"--json --strict --timeout 15 {options}", form), capture_output=True, text=True)
    assert done.returncode == (3 if expected else 0), done.stderr + done.stdout
    assert [(f["kind"], f["cause"], *f["places"]) for f in json.loads(done.stdout)["findings"]] == expected


def test_a_signal_prints_and_keeps_the_findings_so_far(tmp_path):
    words = command("--timeout 15 --report kept --scenario kill-after-commit,retry-output", "random-group")
    with subprocess.Popen(words, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as process:
        assert "lost" in next(line for line in process.stdout if line.startswith("kill-after-commit"))
        process.terminate()
        output = " ".join(process.stdout.read().split())
    assert process.returncode == 128 + signal.SIGTERM
    assert "skips the records that arrive while it is stopped" in output
    assert output.endswith("1 finding in 1 checked scenario. Not checked: retry-output.")
    kept = tmp_path / "kept"
    assert [case[0].tag for case in ElementTree.parse(kept / "junit.xml").iter("testcase")] == ["failure", "skipped"]
    record = json.loads((kept / "runs" / "03-kill-after-commit.json").read_text())
    assert len(record["effects"]) < len(record["inputs"]) == 12
    assert (kept / "runs" / "03-kill-after-commit.log").read_text().count("[the service starts]") == 2
