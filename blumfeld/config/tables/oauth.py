"""Options for validating and retrieving OAuth bearer tokens (SASL/OAUTHBEARER)."""

from __future__ import annotations

from blumfeld.config.values import Between, Members, OneOf, Option, Type

_PACKAGE = "org.apache.kafka.common.security.oauthbearer"

OPTIONS = (
    Option(
        "sasl.oauthbearer.jwks.endpoint.url",
        Type.STRING,
        None,
        "Where the keys (JWKS) are of who issues tokens: file:///…, https://… or http://…",
    ),
    Option(
        "sasl.oauthbearer.jwks.endpoint.refresh.ms",
        Type.LONG,
        3_600_000,
        "For how long keys from an address are not asked for again. Keys from a file are read again when it changes.",
    ),
    Option(
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms",
        Type.LONG,
        100,
        "The first pause before keys that could not be had are asked for again.",
    ),
    Option(
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
        Type.LONG,
        10_000,
        "The longest pause before keys that could not be had are asked for again.",
    ),
    Option(
        "sasl.oauthbearer.expected.audience",
        Type.LIST,
        [],
        "Whom tokens are for: their `aud` must name one of these. Without it, tokens must have no `aud`.",
        Members(),
    ),
    Option("sasl.oauthbearer.expected.issuer", Type.STRING, None, "Who issues tokens: their `iss`, if this is set."),
    Option("sasl.oauthbearer.clock.skew.seconds", Type.INT, 30, "By how much clocks may differ from the issuer's."),
    Option("sasl.oauthbearer.scope.claim.name", Type.STRING, "scope", "Which claim of a token has its scopes."),
    Option("sasl.oauthbearer.sub.claim.name", Type.STRING, "sub", "Which claim of a token says who it is."),
    Option(
        "sasl.oauthbearer.jwt.validator.class",
        Type.CLASS,
        f"{_PACKAGE}.DefaultJwtValidator",
        "The Java class that looks at tokens. Apache Kafka's own are known by name.",
    ),
    Option(
        "sasl.oauthbearer.jwt.retriever.class",
        Type.CLASS,
        f"{_PACKAGE}.DefaultJwtRetriever",
        "The Java class that gets a token.",
        effect=False,
    ),
    Option(
        "sasl.oauthbearer.token.endpoint.url",
        Type.STRING,
        None,
        "Where a client gets its token: the issuer's address, or a file that has it.",
    ),
    Option("sasl.oauthbearer.scope", Type.STRING, None, "The scope that a client asks a token for."),
    Option(
        "sasl.oauthbearer.client.credentials.client.id",
        Type.STRING,
        None,
        "The name by which a client asks for a token.",
    ),
    Option(
        "sasl.oauthbearer.client.credentials.client.secret",
        Type.PASSWORD,
        None,
        "The secret with which a client asks for a token.",
    ),
    Option(
        "sasl.login.connect.timeout.ms", Type.INT, None, "How long connecting to the issuer may take.", effect=False
    ),
    Option("sasl.login.read.timeout.ms", Type.INT, None, "How long the issuer may take to answer."),
    Option("sasl.login.retry.backoff.ms", Type.LONG, 100, "The first pause before asking it again.", effect=False),
    Option("sasl.login.retry.backoff.max.ms", Type.LONG, 10_000, "The longest such pause.", effect=False),
    Option(
        "sasl.login.refresh.window.factor",
        Type.DOUBLE,
        0.8,
        "When a client gets a new token, as a part of the life of the one it has.",
        effect=False,
    ),
    Option(
        "sasl.login.refresh.window.jitter",
        Type.DOUBLE,
        0.05,
        "The random part of that time.",
        effect=False,
    ),
    Option(
        "sasl.login.refresh.min.period.seconds",
        Type.SHORT,
        60,
        "The least time between two tokens.",
        effect=False,
    ),
    Option(
        "sasl.login.refresh.buffer.seconds",
        Type.SHORT,
        300,
        "How long before its end a token is replaced at the latest.",
        effect=False,
    ),
    Option(
        "sasl.oauthbearer.assertion.algorithm",
        Type.STRING,
        "RS256",
        "How an assertion is signed.",
        OneOf(("ES256", "RS256"), case_matters=False),
        effect=False,
    ),
    Option("sasl.oauthbearer.assertion.claim.aud", Type.STRING, None, "Whom an assertion is for.", effect=False),
    Option(
        "sasl.oauthbearer.assertion.claim.exp.seconds",
        Type.INT,
        300,
        "How long it is valid.",
        Between(0, 86_400),
        effect=False,
    ),
    Option("sasl.oauthbearer.assertion.claim.iss", Type.STRING, None, "Who issues an assertion.", effect=False),
    Option("sasl.oauthbearer.assertion.claim.jti.include", Type.BOOLEAN, False, "Whether it has an id.", effect=False),
    Option(
        "sasl.oauthbearer.assertion.claim.nbf.seconds",
        Type.INT,
        60,
        "Since when it is valid.",
        Between(0, 3_600),
        effect=False,
    ),
    Option("sasl.oauthbearer.assertion.claim.sub", Type.STRING, None, "Whom an assertion is about.", effect=False),
    Option("sasl.oauthbearer.assertion.file", Type.STRING, None, "A file with an assertion.", effect=False),
    Option("sasl.oauthbearer.assertion.private.key.file", Type.STRING, None, "The key that signs it.", effect=False),
    Option(
        "sasl.oauthbearer.assertion.private.key.passphrase",
        Type.PASSWORD,
        None,
        "The passphrase of that key.",
        effect=False,
    ),
    Option("sasl.oauthbearer.assertion.template.file", Type.STRING, None, "What else it says.", effect=False),
)
