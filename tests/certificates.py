"""Certificates for a test: an authority, a server's and a client's, in files as clients want them."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta
from pathlib import Path

from blumfeld.launch.security.certificate_authority import VALID, Authority

HERE = ("localhost", "127.0.0.1", "::1")


class Certificates:
    """`ca`, `server` and `client` are paths of PEM files; the latter two hold a key, too."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.authority = Authority()
        self.ca = self.write("ca.pem", self.authority.certificate)
        self.server = self.issue("server.pem", "localhost", HERE)
        self.client = self.issue("client.pem", "client")

    def write(self, file: str, text: str) -> str:
        path = self.directory / file
        path.write_text(text)
        return str(path)

    def issue(self, file: str, name: str, hosts: Iterable[str] = (), *, valid: timedelta = VALID) -> str:
        """A file with a new key and its certificate."""
        issued = self.authority.issue(name, hosts, valid=valid)
        return self.write(file, issued.key + issued.chain)

    def server_properties(self, **others: str) -> dict[str, str]:
        """What a listener needs; names of `others` have underscores for dots."""
        return {
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": self.server,
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.ca,
            **{name.replace("_", "."): value for name, value in others.items()},
        }
