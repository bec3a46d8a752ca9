"""Tests for delegation token authentication, which is SCRAM with the token's HMAC as the password."""

from __future__ import annotations

from base64 import b64encode
from typing import Any

import pytest

from blumfeld.cluster.metadata.security import SecurityImage
from blumfeld.config.kafka_config import Config, Layer
from blumfeld.env.environment import Env
from blumfeld.protocol.messages.metadata_log import DelegationTokenRecord
from blumfeld.security.delegation_tokens import token_hmac
from blumfeld.security.principal import Principal
from blumfeld.security.sasl.exchange import AuthenticationError, SaslClientContext, SaslServerContext, Step
from blumfeld.security.sasl.scram import connect, serve

ENV = Env.real()
SECRET = {"delegation.token.secret.key": "s3cret"}
TOKEN = DelegationTokenRecord(
    owner="User:alice",
    requester="User:bob",
    renewers=[],
    issue_timestamp=1,
    max_timestamp=9,
    expiration_timestamp=5,
    token_id="an-id",
)


async def authenticate(token_id: str, proof: str, properties: dict[str, str], *extra: str) -> Step:
    text = f'ScramLoginModule required username="{token_id}" password="{proof}" tokenauth="true";'
    image = SecurityImage(tokens={TOKEN.token_id: TOKEN})
    begin = serve(SaslServerContext("SCRAM-SHA-512", "IN", Config([Layer("f", properties)]), ENV, lambda: image))
    ours: Any = connect(SaslClientContext("SCRAM-SHA-512", Config([Layer("f", {"sasl.jaas.config": text})]), ENV))()
    theirs: Any = begin()
    shown = await theirs.step(ours.first())
    last: Step = theirs.step(await ours.step(shown.reply))
    assert ours.step(last.reply) is None
    return last


async def test_delegation_token_authenticates_as_its_owner() -> None:
    step = await authenticate("an-id", b64encode(token_hmac("s3cret", "an-id")).decode(), SECRET)
    assert (step.principal, step.expires_at_ms) == (Principal("User", "alice", by_token=True), 5)


@pytest.mark.parametrize(
    ("token_id", "properties", "why"),
    [
        ("an-id", SECRET, "wrong HMAC for delegation token 'an-id'"),
        ("gone", SECRET, "delegation token 'gone' does not exist or has expired"),
        ("an-id", {}, "delegation.token.secret.key is not set"),
    ],
)
async def test_invalid_delegation_token_is_rejected(token_id: str, properties: dict[str, str], why: str) -> None:
    with pytest.raises(AuthenticationError, match=why) as raised:
        await authenticate(token_id, "wrong", properties)
    assert raised.value.client_message is None
