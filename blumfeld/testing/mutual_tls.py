"""Give the clients of a test cluster a certificate when its brokers have `ssl.client.auth=required`."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Final

from blumfeld.config.kafka_config import parse_settings
from blumfeld.config.variables import environment_properties
from blumfeld.launch.security.certificates import CA, enable_client_certificate

if TYPE_CHECKING:
    from blumfeld.node.cluster_security import ClusterSecurity
    from blumfeld.node.plan import Plan

TRUST_STORE: Final = "trusted-clients.pem"
_PREFIX: Final = "listener.name.clients."


def set_up_mutual_tls(security: ClusterSecurity, plan: Plan) -> None:
    """If the brokers require mutual TLS, issue a client certificate and add its CA to their listener's trust store.

    If the broker properties name a PEM trust store file, the listener trusts both the CA and that file's certificates.
    If they configure any other kind of trust store, that trust store is used unchanged and the CA is not added.
    """
    given = {**environment_properties(os.environ), **parse_settings(plan.settings)}
    given |= {name.removeprefix(_PREFIX): value for name, value in given.items() if name.startswith(_PREFIX)}
    if str(given.get("ssl.client.auth")).strip().lower() != "required":
        return
    enable_client_certificate(security)
    trusted = security.files[CA]
    if any(name.startswith("ssl.truststore.") for name in given):
        if given.get("ssl.truststore.type") != "PEM" or "ssl.truststore.location" not in given:
            return
        try:
            trusted += Path(str(given["ssl.truststore.location"])).read_text()
        except (OSError, ValueError):  # the broker reports the file when it starts
            return
    security.files[TRUST_STORE] = trusted
    security.nodes |= {
        f"{_PREFIX}ssl.truststore.type": "PEM",
        f"{_PREFIX}ssl.truststore.location": security.path(TRUST_STORE),
    }
