"""Tests `blumfeld transactions` and `blumfeld consume --read-committed`."""

from __future__ import annotations

import pytest

from blumfeld.testing import Kafka, unique_name
from tests.cli.commands.completions import completions
from tests.cli.shell import Shell, in_terminal


@pytest.mark.slow
def test_transaction_that_blocks_a_group_is_listed_and_aborted(shell: Shell, kafka: Kafka) -> None:
    topic, group, name = kafka.topic(), unique_name("group"), unique_name("orders")
    transaction = kafka.transaction(name)
    transaction.produce(topic, "before")
    transaction.commit_offsets(group, {(topic, 0): 2})
    transaction.commit()
    transaction.produce(topic, "open")
    kafka.produce(topic, "behind")

    assert shell("consume", topic, "--from-start", "--read-committed") == "before\n"
    assert shell("consume", topic, "--from-start") == "before\nopen\nbehind\n"

    (row,) = (row for row in shell.json("transactions") if row["transaction"] == name)
    assert row["state"] == "Ongoing"
    assert row["open_ms"] >= 0
    assert any(line.split("\t")[:2] == [name, "Ongoing"] for line in shell("transactions").splitlines())

    assert shell("transactions", name) == f"topic\tpartition\tfirst offset\twaiting groups\n{topic}\t0\t2\t{group}\n"
    described = shell.json("transactions", name)
    assert described["timeout_ms"] == 60_000
    assert described["partitions"] == [{"topic": topic, "partition": 0, "first_offset": 2, "waiting": [group]}]
    with in_terminal("transactions", name, bootstrap=shell.servers) as terminal:
        assert terminal.wait() == 0
        assert f"{name}  Ongoing for " in terminal.text
        assert "; times out after 60 s" in terminal.text

    assert shell("transactions", name, "--abort") == f"Aborted transaction {name}\n"
    assert shell("transactions", name, "--abort") == f"Nothing to abort: {name} has no open transaction\n"
    assert shell("consume", topic, "--from-start", "--read-committed") == "before\nbehind\n"
    assert shell.json("transactions", name)["partitions"] == []


def test_unknown_transaction_error_suggests_similar_names(shell: Shell, kafka: Kafka) -> None:
    with kafka.transaction(unique_name("transaction")) as transaction:
        name = transaction.transactional_id
    assert f"Did you mean {name}" in shell.fails("transactions", f"{name}x")
    assert "Use `blumfeld transactions` to list" in shell.fails("transactions", "?")
    assert "requires a TRANSACTION" in shell.fails("transactions", "--abort")
    assert name in completions(shell, "transactions", name[:-1])
