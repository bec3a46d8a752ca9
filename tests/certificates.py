"""Generates a CA, a server certificate and a client certificate as PEM files for tests."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta
from pathlib import Path

from blumfeld.launch.security.certificate_authority import VALID, Authority

LOCAL_HOSTS = ("localhost", "127.0.0.1", "::1")


class Certificates:
    """Paths of the PEM files `ca`, `server` and `client`. The last two also contain a private key."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.authority = Authority()
        self.ca = self.write("ca.pem", self.authority.certificate)
        self.server = self.issue("server.pem", "localhost", LOCAL_HOSTS)
        self.client = self.issue("client.pem", "client")

    def write(self, file: str, text: str) -> str:
        path = self.directory / file
        path.write_text(text)
        return str(path)

    def issue(self, file: str, name: str, hosts: Iterable[str] = (), *, valid: timedelta = VALID) -> str:
        """Write a new private key and its certificate to `file`, and return the path."""
        issued = self.authority.issue(name, hosts, valid=valid)
        return self.write(file, issued.key + issued.chain)

    def server_properties(self, **overrides: str) -> dict[str, str]:
        """Return the broker properties of a TLS listener. Underscores in the names of `overrides` become dots."""
        return {
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": self.server,
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.ca,
            **{name.replace("_", "."): value for name, value in overrides.items()},
        }
