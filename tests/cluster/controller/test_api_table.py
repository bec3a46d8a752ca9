"""The controller accepts in an envelope exactly the requests that a broker cannot answer itself."""

from blumfeld.broker.api_table import SERVED
from blumfeld.cluster.controller.api_table import CONTROLLER_APIS, HandlerKind
from blumfeld.protocol.keys import ApiKey


def test_a_request_is_forwardable_if_a_broker_serves_it_and_only_the_quorum_can_answer_it() -> None:
    for key, row in CONTROLLER_APIS.items():
        needs_quorum = row.handler_kind in (HandlerKind.DECIDER, HandlerKind.RAFT) and key is not ApiKey.FETCH
        assert row.forwardable == (needs_quorum and key in SERVED), key.name
