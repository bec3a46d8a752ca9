"""Runs one suite for a running service under every pair of the test kit's options."""

import json
from itertools import combinations, product
from pathlib import Path

import pytest

from blumfeld.config.profiles import PROFILES
from tests.helpers.selections import each_value
from tests.testing.options.pairs import pairwise
from tests.testing.pytest_runs import run

CLUSTER_OPTIONS = {
    "brokers": (1, 3),
    "keep_data": (None, True),
    "profile": PROFILES,
    "as_version": (None, "3.0", "3.8"),
    "tls": (False, True),
    "sasl": (None, "SCRAM-SHA-512", "OAUTHBEARER"),
    "registry": (False, True),
    "seed": (None, "seed.json"),
}
OPTIONS = CLUSTER_OPTIONS | {
    "mode": ("records", "topics", "reset"),
    "source": ("ini", "mark"),
    "audit": (False, True),
    "xdist": (False, True),
    "client": ("confluent", "kafka-python"),
}
ROWS = pairwise(OPTIONS, seed=2)
CI_ROWS = each_value(ROWS)
MORE_VALUES = {"as_version": (None, "3.3", "3.6", "3.9", "4.0"), "sasl": (*OPTIONS["sasl"], "PLAIN", "SCRAM-SHA-256")}
MORE_ROWS = pairwise(OPTIONS | MORE_VALUES, seed=1)
CASES = [row if row in CI_ROWS else pytest.param(row, marks=pytest.mark.full) for row in (*ROWS, *MORE_ROWS)]
SEED = {"topics": {"prices": {"records": ["tea: 2"]}}}
FIXTURES = {
    "ini": """
@pytest.fixture(scope="session")
def billing(kafka_session):
    with kafka_session.run(COMMAND, reads="orders", strict=True) as service:
        yield service
""",
    "mark": """
pytestmark = pytest.mark.kafka(**ARGUMENTS)

@pytest.fixture
def billing(kafka):
    return kafka.run(COMMAND, reads="orders", strict=True)
""",
}
SUITE = """
import pytest

ARGUMENTS, COMMAND = {arguments!r}, {command!r}
{fixture}
@pytest.mark.parametrize("order", ["tea", "coffee"])
def test_an_order_is_billed_once(kafka, billing, order):
    kafka.produce("orders", order)
    kafka.assert_consumed("billing", "orders")
    kafka.assert_produced("invoices", times=1)
    kafka.assert_produced("invoices", "invoice for " + order)
    assert len(kafka.cluster.brokers) == ARGUMENTS["brokers"]
    if "seed" in ARGUMENTS:
        kafka.assert_produced("prices", "tea: 2")
    if "registry" in ARGUMENTS:
        kafka.registry.register(order + "-value", '"string"')
"""


def describe(row):
    return ",".join(name if value is True else f"{name}={value}" for name, value in row.items() if value)


def test_the_rows_have_every_pair_of_values():
    for first, second in combinations(OPTIONS, 2):
        assert {(row[first], row[second]) for row in ROWS} == set(product(OPTIONS[first], OPTIONS[second]))


@pytest.mark.slow
@pytest.mark.parametrize("row", CASES, ids=describe)
def test_a_running_service(row, tmp_path):
    arguments = {name: row[name] for name in CLUSTER_OPTIONS if row[name]}
    if row["sasl"]:
        arguments["user"] = "alice" if row["sasl"] == "OAUTHBEARER" else "alice:secret"
    ini = ["[pytest]", f"kafka_isolation = {row['mode']}", "kafka_quiet = 0.2"]
    if row["source"] == "ini":
        ini += ["blumfeld_broker =", *(f"  {name}={value}" for name, value in arguments.items())]
    (tmp_path / "pytest.ini").write_text("\n".join(ini))
    (tmp_path / "seed.json").write_text(json.dumps(SEED))
    flags = ["-c", "pytest.ini", "-p", "tests.plugins.observer_errors"]
    flags += ["--kafka-audit-json=audit.json"] if row["audit"] else []
    flags += ["-n", "1"] if row["xdist"] else []  # one worker, so that the second test follows the first
    command = ["python", str(Path(__file__).with_name("billing.py")), row["client"]]
    suite = SUITE.format(arguments=arguments, command=command, fixture=FIXTURES[row["source"]])

    output = run(tmp_path, *flags, test_billing=suite)

    assert "= 2 passed in " in output, output
    if row["audit"]:
        findings = json.loads((tmp_path / "audit.json").read_text())["findings"]
        assert not [finding for finding in findings if finding["name"] == "incomplete-evidence"]
