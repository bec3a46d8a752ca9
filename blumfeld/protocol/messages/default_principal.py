"""The format of the `request_principal` field of an Envelope request: an int16 version, then the principal."""

from __future__ import annotations

from blumfeld.protocol.declare import Data
from blumfeld.protocol.primitives import Bool, String


class DefaultPrincipalData(Data, versions="0", flexible="0+"):
    """A principal as serialized by Kafka's DefaultKafkaPrincipalBuilder."""

    type: String
    name: String
    token_authenticated: Bool
