"""Generates a CA, a server certificate and a client certificate as PEM files for tests."""

from __future__ import annotations

import subprocess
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

    def issue_weak(self, file: str, digest: str = "sha1", bits: int = 2048) -> str:
        """Write an RSA key and its certificate for localhost, signed with `digest`, and return the path.

        This needs the `openssl` command, because the cryptography package refuses to sign with weak digests.
        """
        ca, ca_key, key = self.ca, self.write("ca.key", self.authority.key), str(self.directory / "weak.key")

        def openssl(*arguments, stdin=None):
            return subprocess.run(["openssl", *arguments], input=stdin, capture_output=True, check=True).stdout

        if digest == "md5":  # ECDSA has no MD5 signatures
            ca = str(self.directory / "rsa-ca.pem")
            openssl("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", ca_key, "-out", ca, "-subj", "/CN=ca")
        request = openssl("req", "-newkey", f"rsa:{bits}", "-nodes", "-keyout", key, "-subj", "/CN=localhost")
        names = self.write("names.cnf", "subjectAltName=DNS:localhost,IP:127.0.0.1,IP:::1")
        signing = ("-CA", ca, "-CAkey", ca_key, "-set_serial", "7", "-extfile", names)
        certificate = openssl("x509", "-req", f"-{digest}", *signing, stdin=request)
        return self.write(file, Path(key).read_text() + certificate.decode())

    def server_properties(self, **overrides: str) -> dict[str, str]:
        """Return the broker properties of a TLS listener. Underscores in the names of `overrides` become dots."""
        return {
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": self.server,
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.ca,
            **{name.replace("_", "."): value for name, value in overrides.items()},
        }
