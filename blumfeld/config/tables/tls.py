"""Options for TLS, which are Apache Kafka's `ssl.*` properties."""

from __future__ import annotations

from blumfeld.config.values import Dynamic, Members, OneOf, Option, Type

_PER_BROKER = Dynamic.PER_BROKER
_STORES = (
    "PEM, PKCS12 or JKS. A PKCS12 file, which current versions of keytool write by default, is also accepted as JKS"
)

OPTIONS = (
    Option(
        "ssl.client.auth",
        Type.STRING,
        "none",
        "Whether clients must present a certificate. On a SASL_SSL listener, this property applies only if it is set "
        "with the prefix listener.name.<listener>.",
        OneOf(("required", "requested", "none")),
    ),
    Option(
        "ssl.keystore.type",
        Type.STRING,
        "JKS",
        f"The format of the key store: {_STORES}.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.keystore.location",
        Type.STRING,
        None,
        "The key store file, with the private key and its certificate chain. Changes to the file apply to "
        "new connections.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.keystore.password",
        Type.PASSWORD,
        None,
        "The password of the key store. A PEM key store has no password.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.key.password",
        Type.PASSWORD,
        None,
        "The password of the private key. If it is not set, the key store's password is used.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.keystore.key",
        Type.PASSWORD,
        None,
        "The private key in PEM format, as an alternative to a key store file.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.keystore.certificate.chain",
        Type.PASSWORD,
        None,
        "The certificate chain for ssl.keystore.key in PEM format, starting with the key's own certificate.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.truststore.type",
        Type.STRING,
        "JKS",
        f"The format of the trust store: {_STORES}.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.truststore.location",
        Type.STRING,
        None,
        "The trust store file, with the trusted certificates. If it is not set, the system's certificates are used.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.truststore.password",
        Type.PASSWORD,
        None,
        "The password of the trust store. A PEM trust store has no password.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.truststore.certificates",
        Type.PASSWORD,
        None,
        "The trusted certificates in PEM format, as an alternative to a trust store file.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.protocol",
        Type.STRING,
        "TLSv1.3",
        "The highest TLS version that this node uses for outgoing connections.",
    ),
    Option(
        "ssl.enabled.protocols",
        Type.LIST,
        ["TLSv1.2", "TLSv1.3"],
        "The TLS versions that are enabled.",
        Members(),
    ),
    Option(
        "ssl.cipher.suites",
        Type.LIST,
        [],
        "The allowed cipher suites, by their Java names. If the list is empty, OpenSSL's defaults are used.",
        Members(),
    ),
    Option(
        "ssl.endpoint.identification.algorithm",
        Type.STRING,
        "https",
        "Whether a server's certificate must match its host name: https enables the check, and an empty "
        "value disables it.",
    ),
    Option(
        "ssl.principal.mapping.rules",
        Type.STRING,
        "DEFAULT",
        "The rules that map a client certificate's distinguished name to a user name, as a comma-separated "
        "list of RULE:pattern/replacement/[LU] or DEFAULT.",
    ),
    Option(
        "principal.builder.class",
        Type.CLASS,
        "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
        "The Java class that builds principals. Startup fails if a custom class is set and TLS, SASL or an "
        "authorizer is used.",
    ),
    Option(
        "ssl.allow.dn.changes",
        Type.BOOLEAN,
        False,
        "Whether a dynamic key store update may change the certificate's distinguished name.",
    ),
    Option(
        "ssl.allow.san.changes",
        Type.BOOLEAN,
        False,
        "Whether a dynamic key store update may remove subject alternative names from the certificate.",
    ),
    Option(
        "ssl.provider",
        Type.STRING,
        None,
        "The Java security provider for TLS. Blumfeld always uses OpenSSL.",
        effect=False,
    ),
    Option(
        "ssl.keymanager.algorithm",
        Type.STRING,
        "SunX509",
        "The algorithm of Java's key manager.",
        effect=False,
    ),
    Option(
        "ssl.trustmanager.algorithm",
        Type.STRING,
        "PKIX",
        "The algorithm that validates certificates. Startup fails if the algorithm requires a custom Java security "
        "provider.",
    ),
    Option(
        "ssl.secure.random.implementation",
        Type.STRING,
        None,
        "Java's random number generator for TLS. Blumfeld always uses the system's generator.",
        effect=False,
    ),
    Option(
        "ssl.engine.factory.class",
        Type.CLASS,
        None,
        "The Java class that creates TLS engines. A custom class cannot be loaded and is rejected.",
    ),
)
