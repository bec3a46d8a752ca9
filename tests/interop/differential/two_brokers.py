"""Runs the transaction steps on two brokers: node 1 leads the partitions and node 2 is the coordinator.

Verification, markers and offsets therefore cross the network, and every request can be sent to a wrong broker.
"""

from __future__ import annotations

from typing import Any

from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
from blumfeld.protocol.schema import Request
from tests.helpers.waiting import wait_until
from tests.interop.differential import transactions
from tests.interop.differential.barrier import wait_for_metadata
from tests.interop.differential.script import LOAD_TIMEOUT_S, RESPONSE_TIMEOUT_S, Script
from tests.interop.reassignment import reassign_topic

LEADER, COORDINATOR = 1, 2
COORDINATED = {
    ApiKey.INIT_PRODUCER_ID,
    ApiKey.ADD_PARTITIONS_TO_TXN,
    ApiKey.ADD_OFFSETS_TO_TXN,
    ApiKey.END_TXN,
    ApiKey.TXN_OFFSET_COMMIT,
    ApiKey.OFFSET_FETCH,
    ApiKey.DESCRIBE_TRANSACTIONS,
    ApiKey.LIST_TRANSACTIONS,
}
INTERNAL = (("__consumer_offsets", 0), ("__transaction_state", 1))
"""The internal topics, each with its FindCoordinator key type."""


class TwoBrokers(Script):
    """A script that routes requests as a client would. With `misrouted`, recorded steps go to the other broker."""

    def __init__(self, leader: str, coordinator: str, *, misrouted: bool) -> None:
        super().__init__(leader)
        self._coordinator = Script(coordinator)
        self._misrouted = misrouted
        self._is_recording = False

    def close(self) -> None:
        super().close()
        self._coordinator.close()

    def record(self, step: str, request: Request, version: int, timeout_s: float = RESPONSE_TIMEOUT_S) -> Any:
        self._is_recording = True
        try:
            return super().record(step, request, version, timeout_s)
        finally:
            self._is_recording = False

    def send_unrecorded(self, request: Request, version: int, timeout_s: float = RESPONSE_TIMEOUT_S) -> Any:
        if isinstance(request, CreateTopicsRequest):
            for topic in request.topics:
                assignment = CreateTopicsRequest.Topic.Assignment
                topic.assignments = [
                    assignment(partition_index=index, broker_ids=[LEADER, COORDINATOR])
                    for index in range(topic.num_partitions)
                ]
                topic.num_partitions = topic.replication_factor = -1
            response = super().send_unrecorded(request, version, timeout_s)
            wait_for_metadata(self._coordinator)  # the coordinator rejects partitions that it does not know yet
            return response
        if (type(request).KEY in COORDINATED) != (self._misrouted and self._is_recording):
            return self._coordinator.send_unrecorded(request, version, timeout_s)
        return super().send_unrecorded(request, version, timeout_s)


def run_script(addresses: str, *, misrouted: bool) -> dict[str, Any]:
    """Run the transaction steps against freshly started nodes 1 and 2 and return the responses by step."""
    leader, coordinator = addresses.split(",")
    script = TwoBrokers(leader, coordinator, misrouted=misrouted)
    for topic, kind in INTERNAL:
        request = FindCoordinatorRequest(key_type=kind, coordinator_keys=["anybody"])
        wait_until(
            lambda request=request: script.send_unrecorded(request, 4).coordinators[0].error_code == 0,
            timeout_s=LOAD_TIMEOUT_S,
        )
        for address in (leader, coordinator):  # both brokers must see the new leader
            reassign_topic(address, topic, [COORDINATOR, LEADER])
    try:
        for section in transactions.SECTIONS:
            section(script)
    finally:
        script.close()
    return script.steps
