"""Options for validating and retrieving OAuth bearer tokens (SASL/OAUTHBEARER)."""

from __future__ import annotations

from blumfeld.config.values import Between, Members, OneOf, Option, Type

_PACKAGE = "org.apache.kafka.common.security.oauthbearer"

OPTIONS = (
    Option(
        "sasl.oauthbearer.jwks.endpoint.url",
        Type.STRING,
        None,
        "The URL of the token issuer's JSON Web Key Set (JWKS). The scheme must be https, http or file.",
    ),
    Option(
        "sasl.oauthbearer.jwks.endpoint.refresh.ms",
        Type.LONG,
        3_600_000,
        "The time that a JWKS from an HTTP URL is cached. A JWKS file is reloaded whenever it changes.",
    ),
    Option(
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms",
        Type.LONG,
        100,
        "The initial backoff before a failed JWKS request is retried.",
    ),
    Option(
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
        Type.LONG,
        10_000,
        "The maximum backoff before a failed JWKS request is retried.",
    ),
    Option(
        "sasl.oauthbearer.expected.audience",
        Type.LIST,
        [],
        "The accepted audiences. A token's `aud` claim must contain one of them. If the list is empty, the claim "
        "must be absent, unless sasl.oauthbearer.allow.unverified.audience is true.",
        Members(),
    ),
    Option(
        "sasl.oauthbearer.expected.issuer",
        Type.STRING,
        None,
        "The value that a token's `iss` claim must have. If it is not set, the issuer is not checked.",
    ),
    Option(
        "sasl.oauthbearer.allow.unverified.audience",
        Type.BOOLEAN,
        False,
        "Whether any audience is accepted if sasl.oauthbearer.expected.audience is not set. An explicit false "
        "requires that property.",
    ),
    Option(
        "sasl.oauthbearer.allow.unverified.issuer",
        Type.BOOLEAN,
        False,
        "Whether a missing sasl.oauthbearer.expected.issuer is intended. An explicit false requires that property.",
    ),
    Option(
        "sasl.oauthbearer.clock.skew.seconds",
        Type.INT,
        30,
        "The allowed difference between the clocks of the broker and the token issuer.",
    ),
    Option(
        "sasl.oauthbearer.scope.claim.name",
        Type.STRING,
        "scope",
        "The name of the token claim that contains the scopes.",
    ),
    Option(
        "sasl.oauthbearer.sub.claim.name",
        Type.STRING,
        "sub",
        "The name of the token claim that contains the principal's name.",
    ),
    Option(
        "sasl.oauthbearer.jwt.validator.class",
        Type.CLASS,
        f"{_PACKAGE}.DefaultJwtValidator",
        "The Java class that validates tokens. No Java code is loaded: the names of Apache Kafka's built-in classes "
        "select Blumfeld's equivalents.",
    ),
    Option(
        "sasl.oauthbearer.jwt.retriever.class",
        Type.CLASS,
        f"{_PACKAGE}.DefaultJwtRetriever",
        "The Java class that retrieves tokens.",
        effect=False,
    ),
    Option(
        "sasl.oauthbearer.token.endpoint.url",
        Type.STRING,
        None,
        "The URL of the issuer's token endpoint, or of a file that contains the client's token.",
    ),
    Option("sasl.oauthbearer.scope", Type.STRING, None, "The scope that a client requests from the token endpoint."),
    Option(
        "sasl.oauthbearer.client.credentials.client.id",
        Type.STRING,
        None,
        "The client id sent to the token endpoint.",
    ),
    Option(
        "sasl.oauthbearer.client.credentials.client.secret",
        Type.PASSWORD,
        None,
        "The client secret sent to the token endpoint.",
    ),
    Option(
        "sasl.login.connect.timeout.ms", Type.INT, None, "The timeout for connecting to the token issuer.", effect=False
    ),
    Option("sasl.login.read.timeout.ms", Type.INT, None, "The timeout for a response from the token issuer."),
    Option(
        "sasl.login.retry.backoff.ms",
        Type.LONG,
        100,
        "The initial backoff before a failed token request is retried.",
        effect=False,
    ),
    Option(
        "sasl.login.retry.backoff.max.ms",
        Type.LONG,
        10_000,
        "The maximum backoff before a failed token request is retried.",
        effect=False,
    ),
    Option(
        "sasl.login.refresh.window.factor",
        Type.DOUBLE,
        0.8,
        "The fraction of a token's lifetime after which a client refreshes it.",
        effect=False,
    ),
    Option(
        "sasl.login.refresh.window.jitter",
        Type.DOUBLE,
        0.05,
        "The maximum random jitter added to the token refresh time, as a fraction of the token's lifetime.",
        effect=False,
    ),
    Option(
        "sasl.login.refresh.min.period.seconds",
        Type.SHORT,
        60,
        "The minimum time between two token refreshes.",
        effect=False,
    ),
    Option(
        "sasl.login.refresh.buffer.seconds",
        Type.SHORT,
        300,
        "The minimum remaining lifetime that a token should have when it is refreshed.",
        effect=False,
    ),
    Option(
        "sasl.oauthbearer.assertion.algorithm",
        Type.STRING,
        "RS256",
        "The algorithm used to sign a JWT assertion.",
        OneOf(("ES256", "RS256"), case_sensitive=False),
        effect=False,
    ),
    Option(
        "sasl.oauthbearer.assertion.claim.aud",
        Type.STRING,
        None,
        "The audience (`aud`) claim of a JWT assertion.",
        effect=False,
    ),
    Option(
        "sasl.oauthbearer.assertion.claim.exp.seconds",
        Type.INT,
        300,
        "The lifetime of a JWT assertion, used for its `exp` claim.",
        Between(0, 86_400),
        effect=False,
    ),
    Option(
        "sasl.oauthbearer.assertion.claim.iss",
        Type.STRING,
        None,
        "The issuer (`iss`) claim of a JWT assertion.",
        effect=False,
    ),
    Option(
        "sasl.oauthbearer.assertion.claim.jti.include",
        Type.BOOLEAN,
        False,
        "Whether a JWT assertion includes a unique id (`jti`) claim.",
        effect=False,
    ),
    Option(
        "sasl.oauthbearer.assertion.claim.nbf.seconds",
        Type.INT,
        60,
        "The time by which the `nbf` claim of a JWT assertion precedes the assertion's creation time.",
        Between(0, 3_600),
        effect=False,
    ),
    Option(
        "sasl.oauthbearer.assertion.claim.sub",
        Type.STRING,
        None,
        "The subject (`sub`) claim of a JWT assertion.",
        effect=False,
    ),
    Option(
        "sasl.oauthbearer.assertion.file",
        Type.STRING,
        None,
        "A file that contains a pregenerated JWT assertion.",
        effect=False,
    ),
    Option(
        "sasl.oauthbearer.assertion.private.key.file",
        Type.STRING,
        None,
        "A file that contains the private key used to sign JWT assertions.",
        effect=False,
    ),
    Option(
        "sasl.oauthbearer.assertion.private.key.passphrase",
        Type.PASSWORD,
        None,
        "The passphrase of the private key used to sign JWT assertions.",
        effect=False,
    ),
    Option(
        "sasl.oauthbearer.assertion.template.file",
        Type.STRING,
        None,
        "A file with additional headers and claims for JWT assertions.",
        effect=False,
    ),
)
