"""Options for TLS, which are Apache Kafka's `ssl.*` properties."""

from __future__ import annotations

from blumfeld.config.values import Dynamic, Members, OneOf, Option, Type

_PER_BROKER = Dynamic.PER_BROKER
_STORES = "PEM, PKCS12 or JKS; today's keytool writes PKCS12 into either of these"

OPTIONS = (
    Option(
        "ssl.client.auth",
        Type.STRING,
        "none",
        "Whether clients show a certificate. On a SASL_SSL listener it counts only with the listener's prefix.",
        OneOf(("required", "requested", "none")),
    ),
    Option(
        "ssl.keystore.type",
        Type.STRING,
        "JKS",
        f"What the key store is: {_STORES}.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.keystore.location",
        Type.STRING,
        None,
        "The file with the private key and its certificates. When it changes, the next connection has it.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.keystore.password",
        Type.PASSWORD,
        None,
        "The password of the key store; PEM has none.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.key.password",
        Type.PASSWORD,
        None,
        "The password of the private key; without it, the key store's.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.keystore.key",
        Type.PASSWORD,
        None,
        "The private key itself, as PEM, in place of a file.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.keystore.certificate.chain",
        Type.PASSWORD,
        None,
        "The certificates for ssl.keystore.key, as PEM, the key's own first.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.truststore.type",
        Type.STRING,
        "JKS",
        f"What the trust store is: {_STORES}.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.truststore.location",
        Type.STRING,
        None,
        "The file with the certificates that others are trusted by; without it, those of the system.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.truststore.password",
        Type.PASSWORD,
        None,
        "The password of the trust store; PEM has none.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.truststore.certificates",
        Type.PASSWORD,
        None,
        "Trusted certificates themselves, as PEM, in place of a file.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "ssl.protocol",
        Type.STRING,
        "TLSv1.3",
        "The newest protocol that this node speaks as a client.",
    ),
    Option(
        "ssl.enabled.protocols",
        Type.LIST,
        ["TLSv1.2", "TLSv1.3"],
        "The protocols that are spoken.",
        Members(),
    ),
    Option(
        "ssl.cipher.suites",
        Type.LIST,
        [],
        "The cipher suites that are allowed, by Java's names; without any, those that OpenSSL thinks safe.",
        Members(),
    ),
    Option(
        "ssl.endpoint.identification.algorithm",
        Type.STRING,
        "https",
        "Whether a server's certificate must be for the name that was dialled: with https it must, empty it need not.",
    ),
    Option(
        "ssl.principal.mapping.rules",
        Type.STRING,
        "DEFAULT",
        "How a client's distinguished name becomes the name of its user: RULE:pattern/replacement/[LU],… or DEFAULT.",
    ),
    Option(
        "principal.builder.class",
        Type.CLASS,
        "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
        "Java's class that names users. One of one's own is refused where clients have certificates or log in.",
    ),
    Option(
        "ssl.allow.dn.changes",
        Type.BOOLEAN,
        False,
        "Whether a key store that is altered while the broker runs may be for another distinguished name.",
    ),
    Option(
        "ssl.allow.san.changes",
        Type.BOOLEAN,
        False,
        "Whether a key store that is altered while the broker runs may lack names that the one before was for.",
    ),
    Option(
        "ssl.provider",
        Type.STRING,
        None,
        "Java's provider of transport security. Here it is OpenSSL.",
        effect=False,
    ),
    Option(
        "ssl.keymanager.algorithm",
        Type.STRING,
        "SunX509",
        "How Java manages keys.",
        effect=False,
    ),
    Option(
        "ssl.trustmanager.algorithm",
        Type.STRING,
        "PKIX",
        "How certificates are validated. An algorithm from a Java security provider stops the start.",
    ),
    Option(
        "ssl.secure.random.implementation",
        Type.STRING,
        None,
        "Java's source of random numbers. Here it is the system's.",
        effect=False,
    ),
    Option(
        "ssl.engine.factory.class",
        Type.CLASS,
        None,
        "Java's class for transport security. One of one's own is not loaded, and refused.",
    ),
)
