"""Sequences of the observer's events, for tests of chaos reports that need no broker."""

from zlib import crc32

from blumfeld.checks.chaos.explanations import analyse
from blumfeld.checks.chaos.verdict import explain

PLACE = {"topic": "orders", "partition": 0}
COMMIT = {"kind": "commit", "group": "billing", "offset": 1, "transactional_id": "", "member": "m"} | PLACE
WRITE = {
    "kind": "write",
    "digests": [7],
    "idempotent": False,
    "topic_id": "7",
    "partition_count": 1,
    "count": 1,
} | PLACE
WRITE |= {"acks": -1, "transactional_id": ""}
READ = {"kind": "read", "offset": 0, "end": 3, "topic_id": "7", "read_committed": False} | PLACE
LOADING = {"error": "COORDINATOR_LOAD_IN_PROGRESS"}
REJECTED = COMMIT | {"error": "UNKNOWN_MEMBER_ID"}
RESUMED = {"kind": "committed", "group": "billing", "offset": 0} | PLACE
LEAVE = {"kind": "leave", "group": "billing", "member": "m"}
CLOSED = {"kind": "closed"}


def write(offset, value, key=b"", **fields):
    keys = [repr(key)[1:]] if key else []
    return WRITE | {"offset": offset, "digests": [crc32(value, crc32(key))], "keys": keys} | fields


def duplicate(value=b"A1", key=b"", **fields):
    """Return the events of a topic with the records `value`, `value` and A2, which a consumer reads."""
    first = write(0, value, key, error="NO_RESPONSE", **fields)
    return [first, write(1, value, key, **fields), write(2, b"A2", **fields), READ | fields]


def analysis(*events, dropped=0, end_ms=0):
    common = {"own": False, "error": "", "client_id": "app", "software": "", "version": "", "at_ms": 0}
    numbered = [{**common, "connection": "1", "sequence": number, **event} for number, event in enumerate(events)]
    return analyse([{"cluster_id": "c", "log": "1", "dropped": dropped, "events": numbered}], end_ms)


def lines(*events, failure="", log="", statement="", **options):
    return explain(analysis(*events, **options), failure, log, statement)
