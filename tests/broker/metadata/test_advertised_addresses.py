"""Tests for the address that a broker with several listeners returns for itself."""

import pytest

from blumfeld.broker.api.metadata import metadata
from blumfeld.protocol.messages.broker_registration import BrokerRegistrationRequest
from blumfeld.protocol.messages.metadata import MetadataRequest
from tests.broker.api.admin_harness import Admin

PLAINTEXT, SSL = 0, 1
REGISTERED, CONNECTED = "registered.invalid", "localhost"


@pytest.mark.parametrize(
    ("protocol", "properties", "host"),
    [
        (PLAINTEXT, {"advertised.listeners": "OTHER://a:1,OWN://b:2"}, REGISTERED),
        (PLAINTEXT, {"advertised.listeners": "OTHER://a:1"}, CONNECTED),
        (PLAINTEXT, {"listeners": "OTHER://:1,OWN://name:2"}, CONNECTED),
        (SSL, {"listeners": "OTHER://:1,OWN://name:2"}, REGISTERED),  # The certificate is for the name.
        (SSL, {"listeners": "OTHER://name:1,OWN://127.0.0.1:2"}, CONNECTED),
    ],
)
async def test_address_depends_only_on_the_listener_of_the_client(protocol, properties, host):
    listener = BrokerRegistrationRequest.Listener(name="OWN", host=REGISTERED, port=2, security_protocol=protocol)
    admin = Admin(properties=properties).with_brokers(1, listeners=[listener])
    admin.listener = "OWN"
    [broker] = (await admin.call(metadata, MetadataRequest(topics=[]))).brokers
    assert broker.host == host
