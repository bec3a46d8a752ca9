"""Tests of the JSON form of the observer's events, which the `evidence` and `chaos/stop` endpoints return."""

import pytest

from blumfeld.control.evidence.events import from_json, to_json

COMMON = "connection client_id software version own at_ms sequence kind error"
KEYS = {
    "write": "topic partition topic_id partition_count offset count acks idempotent transactional_id digests keys",
    "position": "topic partition offset",
    "read": "topic topic_id partition offset end read_committed unverified",
    "latest": "topic partition offset log_start_offset",
    "commit": "group member transactional_id topic partition offset",
    "committed": "group topic partition offset",
    "member": "group member static is_join protocol_type protocol",
    "leave": "group member reason",
    "begin": "transactional_id api",
    "end": "committed transactional_id api",
    "created": "topic",
    "setting": "group name value",
    "closed": "",
}


@pytest.mark.parametrize("kind", KEYS)
def test_an_event_keeps_its_released_keys(kind):
    sent = {key: key.upper() for key in f"{COMMON} {KEYS[kind]}".split()} | {"kind": kind}
    (event,) = from_json({"cluster_id": "c", "log": "1", "events": [sent]})
    assert (type(event).__name__, event.cluster_id, event.log) == (kind.title(), "c", "1")
    assert list(to_json(event).items()) == list(sent.items())
