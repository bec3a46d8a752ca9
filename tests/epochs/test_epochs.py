"""Sends every request that carries an epoch or a generation, in each state, with older, equal and newer values.

`table.py` explains the tables. Their expected values come from Apache Kafka's code, and each module names the classes.
Change a cell only after you have read that code. A deliberate difference is stated in the docstring of its table.
"""

from __future__ import annotations

from collections.abc import Iterator
from inspect import isawaitable
from typing import Any

import pytest

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import REMOVED_KEYS, ApiKey, request_class
from blumfeld.protocol.schema import Struct
from tests.epochs import controller, group_apis, groups, producers, raft, replicas, shares, transactions
from tests.epochs.table import SHORT_NAMES, Table, epoch_of

TABLES = {
    f"{module.__name__.rpartition('.')[2]}.{name}": value
    for module in (controller, group_apis, groups, producers, raft, replicas, shares, transactions)
    for name, value in vars(module).items()
    if isinstance(value, Table)
}

FIELDS_WITHOUT_TABLE = {
    "OffsetCommit.topics.partitions.committed_leader_epoch": "It is stored for the consumer and never compared.",
    "TxnOffsetCommit.topics.partitions.committed_leader_epoch": "It is stored for the consumer and never compared.",
    "ReadShareGroupStateSummary.topics.partitions.leader_epoch": "It is ignored, as in Apache Kafka.",
    "StreamsGroupTopologyDescriptionUpdate.topology_epoch": "Every request gets UNSUPPORTED_VERSION.",
}


@pytest.mark.parametrize("name", TABLES)
async def test_response_and_effect_match_the_table(name: str) -> None:
    differences = []
    for arguments, expected in TABLES[name].rows():
        for column, cell in (await observe_row(TABLES[name], arguments, list(expected))).items():
            if cell != expected[column]:
                differences.append(f"{arguments} with epoch {column}: expected {expected[column]}, got {cell}")
    if differences:
        pytest.fail("\n".join(differences), pytrace=False)


def test_every_epoch_field_has_a_table_or_a_reason() -> None:
    declared = {path for key in set(ApiKey) - REMOVED_KEYS for path in epoch_fields(request_class(key), key.title)}
    covered = {field for table in TABLES.values() for field in table.fields}
    assert covered | FIELDS_WITHOUT_TABLE.keys() == declared


def epoch_fields(struct: type[Struct], path: str) -> Iterator[str]:
    """Yield the paths of the fields that hold an epoch or a generation. Record batches hold a producer epoch."""
    for field in struct.fields:
        if not isinstance(field.type, str):
            yield from epoch_fields(field.type, f"{path}.{field.name}")
        elif "epoch" in field.name or "generation" in field.name or field.name == "records":
            yield f"{path}.{field.name}"


async def observe_row(table: Table, arguments: dict[str, Any], columns: list[str]) -> dict[str, str]:
    """Return the actual cells of a row. The state is prepared again after each request that changes it."""
    cells: dict[str, str] = {}
    while remaining := columns[len(cells) :]:
        probe = await result_of(table.prepare(**arguments))
        try:
            before = probe.snapshot()
            for column in remaining:
                cells[column] = describe(await result_of(probe.send(epoch_of(column, probe.epoch))))
                if probe.snapshot() != before:
                    cells[column] += "*"
                    break
        finally:
            await result_of(probe.close())
    return cells


def describe(response: int | str) -> str:
    return response if isinstance(response, str) else SHORT_NAMES.get(ErrorCode(response), ErrorCode(response).name)


async def result_of(value: Any) -> Any:
    return await value if isawaitable(value) else value
