"""A listener's TLS state: its context, certificate and principal mapping.

The state is a snapshot of the store files; a reload creates a new object. The constructor reads files and is
CPU-intensive, so a running broker calls it in a worker thread.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.config.listeners import parse_listeners
from blumfeld.config.options import LISTENER_PREFIX
from blumfeld.config.tables.tls import OPTIONS
from blumfeld.config.values import Dynamic
from blumfeld.security.tls.certificates import format_date, read_certificate
from blumfeld.security.tls.contexts import require_key_store, server_context
from blumfeld.security.tls.principal_mapper import PrincipalMapper
from blumfeld.security.tls.sha1_certificates import REISSUE, weak_digests
from blumfeld.security.tls.stores import Fingerprints, store_fingerprints

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config

_CLIENT_AUTH = "ssl.client.auth"
_DYNAMIC_PROPERTIES = tuple(option.name for option in OPTIONS if option.dynamic is Dynamic.PER_BROKER)


class Credentials:
    """The TLS context and principal mapper of one listener. The constructor raises ConfigError for invalid settings.

    Args:
        config: The broker's configuration.
        listener: The listener's name. Its `listener.name.<listener>.*` properties override the general ones.
        is_sasl: Whether clients also authenticate with SASL. A SASL listener requests client certificates only if the
            listener-prefixed `ssl.client.auth` enables them. The certificates do not determine the principal.
    """

    def __init__(self, config: Config, listener: str, *, is_sasl: bool = False) -> None:
        self._listener = listener
        self._broker_config = config
        self._config = listener_config = config.for_listener(listener)
        self.fingerprints = store_fingerprints(listener_config)
        """The fingerprints of the key store and trust store files at load time, used to detect changes."""
        uses_client_auth = not is_sasl or f"{LISTENER_PREFIX}{listener.lower()}.{_CLIENT_AUTH}" in config.unknown
        keys = require_key_store(listener_config)
        self.certificate = read_certificate(keys.chain[0])
        self.has_sha1_signature = "SHA-1" in weak_digests(keys.chain)
        self.ignores_client_auth = not uses_client_auth and listener_config.str(_CLIENT_AUTH) != "none"
        """True if this SASL listener ignores a broker-wide `ssl.client.auth` setting."""
        self.context = server_context(listener_config, keys, client_auth=None if uses_client_auth else "none")
        self.principal_mapper = None if is_sasl else PrincipalMapper(listener_config)

    def current_fingerprints(self) -> Fingerprints:
        """Return values that change whenever the key store or trust store file changes."""
        return store_fingerprints(self._config)

    def is_changed_by(self, config: Config) -> bool:
        """Return whether `config` changes any of this listener's dynamic TLS properties."""
        listener_config = config.for_listener(self._listener)
        return any(listener_config[name] != self._config[name] for name in _DYNAMIC_PROPERTIES)

    def replacement_error(self, before: Credentials) -> str | None:
        """Check that this object's certificate may replace the listener's current certificate, which `before` holds.

        Return the reason for a rejection, or None if the replacement is allowed. By default, the new certificate must
        keep the subject and all subject alternative names, because clients verify them.
        """
        new, old = self.certificate, before.certificate
        if new.subject.lower() != old.subject.lower() and not self._config.bool("ssl.allow.dn.changes"):
            return f"Keystore DistinguishedName does not match: existing={{{old.subject}}}, new={{{new.subject}}}"
        missing = sorted(set(old.names) - set(new.names))
        if missing and not self._config.bool("ssl.allow.san.changes"):
            return f"Keystore SubjectAltNames do not match: the new certificate is not for {', '.join(missing)}"
        return None

    def downgrade_error(self, before: Credentials | None) -> str | None:
        """Return why this certificate may not replace `before` on a listener that nodes connect to, or None if it may.

        Nodes reject a SHA-1 certificate, so such a replacement would split a running cluster.
        """
        if not self.has_sha1_signature or (before is not None and before.has_sha1_signature):
            return None
        listeners = parse_listeners(self._broker_config)
        if self._listener not in (listeners.inter_broker, *(endpoint.name for endpoint in listeners.controller)):
            return None
        return f"The certificate for {self._listener} is signed with SHA-1, which other nodes reject. {REISSUE}"

    def validity_error(self, now_ms: int) -> str | None:
        """Check that the certificate is valid at `now_ms`.

        Return a description of the problem, or None if the certificate is valid.
        """
        not_before, not_after = self.certificate.not_before, self.certificate.not_after
        if now_ms > not_after * 1000:
            return f"expired on {format_date(not_after)}; clients will reject it until it is renewed"
        if now_ms < not_before * 1000:
            return f"is not valid until {format_date(not_before)}; clients will reject it before then"
        return None
