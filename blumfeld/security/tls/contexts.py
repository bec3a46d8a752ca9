"""Build OpenSSL contexts for listeners and clients from `ssl.*` properties.

The configuration is either a listener's (`Config.for_listener`) or a client's. A setting that cannot be applied raises
ConfigError, with one exception: before Python 3.15, TLS 1.3 suites cannot be selected individually, so listing any of
them in `ssl.cipher.suites` enables all of OpenSSL's default TLS 1.3 suites.
"""

from __future__ import annotations

import logging
import ssl
from typing import TYPE_CHECKING

from blumfeld.env.key_files import temporary_key_file
from blumfeld.security.tls.sha1_certificates import REISSUE, allow_sha1, weak_digests
from blumfeld.security.tls.stores import KeyStore, as_pem, config_error, read_key_store, read_trust_store
from blumfeld.security.tls.suites import to_openssl_suites

if TYPE_CHECKING:
    from collections.abc import Sequence

    from blumfeld.config.kafka_config import Config

_log = logging.getLogger(__name__)

_VERSIONS = {
    "TLSv1": ssl.TLSVersion.TLSv1,
    "TLSv1.1": ssl.TLSVersion.TLSv1_1,
    "TLSv1.2": ssl.TLSVersion.TLSv1_2,
    "TLSv1.3": ssl.TLSVersion.TLSv1_3,
}
_ANY_VERSION = ("TLS", "TLSv1.3")
_VERIFY_MODES = {"none": ssl.CERT_NONE, "requested": ssl.CERT_OPTIONAL, "required": ssl.CERT_REQUIRED}
_BUILT_IN_FACTORIES = ("DefaultSslEngineFactory", "CommonNameLoggingSslEngineFactory")
_NO_CHECK_TIME = 0x200000  # X509_V_FLAG_NO_CHECK_TIME, which Python does not expose
_PARTIAL_CHAIN = ssl.VerifyFlags.VERIFY_X509_PARTIAL_CHAIN
"""The flag that makes every trust store entry a trust anchor, as in Java, even if it is not a root CA."""


def require_key_store(config: Config) -> KeyStore:
    """Return the listener's key store. Raise ConfigError if none is configured."""
    keys = read_key_store(config)
    if keys is None:
        reason = (
            "An SSL or SASL_SSL listener needs a key store. Set the property to the file that contains "
            "the listener's certificate and private key"
        )
        raise config_error(config, "ssl.keystore.location", reason=reason)
    return keys


def server_context(config: Config, keys: KeyStore, *, client_auth: str | None = None) -> ssl.SSLContext:
    """Build a listener's TLS context. `client_auth` overrides `ssl.client.auth`."""
    _check_factory(config)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.options |= ssl.OP_NO_RENEGOTIATION
    _set_versions(context, config, ceiling=None)
    _set_suites(context, config)
    context.verify_mode = _VERIFY_MODES[client_auth or config.str("ssl.client.auth")]
    _load_key_store(context, config, keys)
    if context.verify_mode != ssl.CERT_NONE:
        _load_trust_store(context, config, ssl.Purpose.CLIENT_AUTH)
    return context


def client_context(config: Config) -> ssl.SSLContext:
    """Build a client's TLS context, with a client certificate if a key store is configured."""
    _check_factory(config)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    ceiling = config.str("ssl.protocol")
    if ceiling not in _VERSIONS and ceiling not in _ANY_VERSION:
        raise config_error(config, "ssl.protocol", f"TLS or one of {', '.join(_VERSIONS)}")
    _set_versions(context, config, ceiling=None if ceiling in _ANY_VERSION else ceiling)
    _set_suites(context, config)
    identification = config.optional_str("ssl.endpoint.identification.algorithm") or ""
    if identification.lower() not in ("", "https"):
        raise config_error(
            config, "ssl.endpoint.identification.algorithm", "https, or empty to disable host name verification"
        )
    context.check_hostname = bool(identification)
    if not config.bool("blumfeld.tls.check.dates"):
        context.verify_flags |= _NO_CHECK_TIME
    _load_trust_store(context, config, ssl.Purpose.SERVER_AUTH)
    keys = read_key_store(config)
    if keys is not None:
        _load_key_store(context, config, keys)
    return context


def _check_factory(config: Config) -> None:
    name = "ssl.engine.factory.class"
    factory = config.optional_str(name)
    if factory and factory.rpartition(".")[2] not in _BUILT_IN_FACTORIES:
        raise config_error(
            config, name, reason="Java classes cannot be loaded, and TLS is provided by OpenSSL. Remove the property"
        )


def _set_versions(context: ssl.SSLContext, config: Config, *, ceiling: str | None) -> None:
    name = "ssl.enabled.protocols"
    names, known = config.list(name), list(_VERSIONS)
    if not names:
        names = ["TLSv1.2", "TLSv1.3"]
    if any(item not in known for item in names):
        raise config_error(
            config,
            name,
            reason=(
                f"Only {', '.join(known)} are supported, because older protocols are insecure. Remove the other entries"
            ),
        )
    indexes = sorted(
        known.index(item) for item in names if ceiling is None or known.index(item) <= known.index(ceiling)
    )
    if not indexes:
        raise config_error(config, name, f"a list with at least one TLS version that ssl.protocol={ceiling} allows")
    if indexes != list(range(indexes[0], indexes[-1] + 1)):
        raise config_error(config, name, "a contiguous range of TLS versions")
    context.minimum_version = _VERSIONS[known[indexes[0]]]
    context.maximum_version = _VERSIONS[known[indexes[-1]]]


def _set_suites(context: ssl.SSLContext, config: Config) -> None:
    name = "ssl.cipher.suites"
    names = config.list(name)
    if not names:
        return
    suites = to_openssl_suites(names)
    if suites.unsupported:  # Lists written for Java often include obsolete suites. Omitting them weakens nothing.
        _log.warning(
            "%s lists unsupported cipher suites, which stay disabled: %s. Correct or remove these names",
            name,
            ", ".join(suites.unsupported),
        )
    for old in suites.legacy:
        try:
            context.set_ciphers(old)
        except ssl.SSLError as error:
            raise config_error(
                config, name, reason=f"{old} is not a known cipher suite. Use Java or OpenSSL cipher suite names"
            ) from error
    if suites.legacy:
        context.set_ciphers(":".join(suites.legacy))
    if suites.tls13 and hasattr(context, "set_ciphersuites"):  # Python 3.15+; older versions enable all TLS 1.3 suites
        context.set_ciphersuites(":".join(suites.tls13))
    oldest = context.minimum_version if suites.legacy else ssl.TLSVersion.TLSv1_3
    newest = context.maximum_version if suites.tls13 else min(ssl.TLSVersion.TLSv1_2, context.maximum_version)
    if oldest > newest:
        raise config_error(config, name, "a list with at least one suite for a TLS version in ssl.enabled.protocols")
    context.minimum_version, context.maximum_version = oldest, newest


def _load_key_store(context: ssl.SSLContext, config: Config, keys: KeyStore) -> None:
    """Load the private key and certificate chain into the context.

    The security level is lowered for SHA-1 only after OpenSSL has refused the signature, because it checks the size of
    the key first, and newer versions do not check the signature at all.
    """
    pem = keys.key + "".join(as_pem("CERTIFICATE", item) for item in keys.chain)
    name = "ssl.keystore.location" if config.is_given("ssl.keystore.location") else "ssl.keystore.key"
    digests = weak_digests(keys.chain)
    if refusal := _weak_signature_error(context, digests):
        raise config_error(config, name, reason=refusal)
    with temporary_key_file(pem.encode()) as path:
        try:
            context.load_cert_chain(path, password=lambda: keys.password or "")
        except ssl.SSLError as error:
            if error.reason == "CA_MD_TOO_WEAK":
                if digests and context.security_level > 0 and allow_sha1(context):
                    return _load_key_store(context, config, keys)
                reason = f"The certificate chain has a signature that is too weak for this system's OpenSSL. {REISSUE}"
                raise config_error(config, name, reason=reason) from error
            if error.reason in ("EE_KEY_TOO_SMALL", "CA_KEY_TOO_SMALL"):
                reason = "A key in the certificate chain is too short. Reissue it with an RSA key of 2048 bits or more"
                raise config_error(config, name, reason=reason) from error
            if "MISMATCH" in str(error):
                raise config_error(
                    config, name, "a private key that matches the first certificate of the chain"
                ) from error
            if keys.password is not None:
                raise config_error(
                    config,
                    "ssl.key.password",
                    reason=(
                        "The password does not decrypt the private key. Set the property to the password of the key"
                    ),
                ) from error
            raise config_error(
                config, name, reason=f"OpenSSL rejected the private key or its certificates: {error.reason or error}"
            ) from error


def _weak_signature_error(context: ssl.SSLContext, digests: set[str]) -> str | None:
    """Return why the context may not use a chain that is signed with the weak `digests`, or None if it may."""
    if not digests:
        return None
    problem = f"The certificate chain is signed with {' and '.join(sorted(digests))}"
    if digests != {"SHA-1"}:
        return f"{problem}, which is insecure. {REISSUE}"
    if context.protocol == ssl.PROTOCOL_TLS_SERVER:
        if context.verify_mode == ssl.CERT_NONE:
            return None
        return (
            f"{problem}, so a listener with client authentication cannot use it. {REISSUE}, or set ssl.client.auth=none"
        )
    return f"{problem}, so it cannot be used for connections to brokers or controllers. {REISSUE}"


def _load_trust_store(context: ssl.SSLContext, config: Config, purpose: ssl.Purpose) -> None:
    trusted: Sequence[bytes] | None = read_trust_store(config)
    if trusted is None:
        context.load_default_certs(purpose)
        return
    context.verify_flags |= _PARTIAL_CHAIN
    try:
        context.load_verify_locations(cadata=b"".join(trusted))
    except ssl.SSLError as error:
        given = "location" if config.is_given("ssl.truststore.location") else "certificates"
        raise config_error(
            config, f"ssl.truststore.{given}", reason=f"OpenSSL rejected the trusted certificates: {error.reason}"
        ) from error
