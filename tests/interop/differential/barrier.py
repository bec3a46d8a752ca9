"""Waits until every component of a broker has applied the metadata changes made so far.

Apache Kafka publishes each metadata image on one thread: first to the metadata cache, then to the replica manager, the
dynamic configs and the coordinators. A topic can therefore serve requests before the coordinators know that it exists.
"""

from __future__ import annotations

from blumfeld.protocol.messages.alter_client_quotas import AlterClientQuotasRequest
from blumfeld.protocol.messages.describe_client_quotas import DescribeClientQuotasRequest
from tests.helpers.waiting import wait_until
from tests.interop.differential.script import Script

USER = "barrier"


def wait_for_metadata(script: Script) -> None:
    """Set and remove a quota of an unused user, and wait for each change. Nothing is recorded.

    The removal arrives in a later image than all earlier changes. When it is visible, their publication has finished.
    """
    _change_quota(script, remove=False)
    _change_quota(script, remove=True)


def _change_quota(script: Script, *, remove: bool) -> None:
    kind = AlterClientQuotasRequest.Entry
    entry = kind(
        entity=[kind.Entity(entity_type="user", entity_name=USER)],
        ops=[kind.Op(key="producer_byte_rate", value=1e9, remove=remove)],
    )
    [result] = script.send_unrecorded(AlterClientQuotasRequest(entries=[entry], validate_only=False), 1).entries
    assert not result.error_code, result
    user = DescribeClientQuotasRequest.Component(entity_type="user", match_type=0, match=USER)
    request = DescribeClientQuotasRequest(components=[user], strict=False)
    wait_until(lambda: bool(script.send_unrecorded(request, 1).entries) != remove)
