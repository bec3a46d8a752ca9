"""AlterUserScramCredentials, version 0: create, change or delete SCRAM credentials (KIP-554).

The broker responds once its metadata has the change, so the next authentication on this broker uses the new password.
Apache Kafka, by contrast, may briefly use the old password.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.broker.forwarding import forward
from blumfeld.broker.metadata.published_image import wait_for_metadata
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_user_scram_credentials import (
    AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.cluster.metadata.image import MetadataImage

MAX_METADATA_WAIT_MS: Final = 5_000


async def alter_user_scram_credentials(
    broker: Broker, context: Context, request: AlterUserScramCredentialsRequest
) -> AlterUserScramCredentialsResponse:
    """Forward the request to the controller and wait until this broker's metadata has the changes."""
    response = await forward(broker, context, request)
    done = {result.user for result in response.results if result.error_code == ErrorCode.NONE}
    deleted = {(d.name, d.mechanism) for d in request.deletions if d.name in done}
    salts = {(u.name, u.mechanism): bytes(u.salt) for u in request.upsertions if u.name in done}

    def has_arrived(image: MetadataImage) -> bool:
        scram = image.security.scram
        return not (deleted & scram.keys()) and all(
            key in scram and scram[key].salt == salt for key, salt in salts.items()
        )

    if done:
        await wait_for_metadata(broker, has_arrived, MAX_METADATA_WAIT_MS)
    return response
