"""Options for SASL authentication."""

from __future__ import annotations

from blumfeld.config.values import Dynamic, Members, Option, Type

_PER_BROKER = Dynamic.PER_BROKER

OPTIONS = (
    Option(
        "sasl.enabled.mechanisms",
        Type.LIST,
        ["GSSAPI"],
        "The SASL mechanisms with which clients may authenticate. A SASL listener requires this setting, "
        "because the default, GSSAPI (Kerberos), is not supported.",
        Members(),
        dynamic=_PER_BROKER,
    ),
    Option(
        "sasl.jaas.config",
        Type.PASSWORD,
        None,
        "The login module and its options, in JAAS syntax. On a broker, set it per listener and mechanism "
        "as listener.name.<listener>.<mechanism>.sasl.jaas.config.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "sasl.mechanism.inter.broker.protocol",
        Type.STRING,
        "GSSAPI",
        "The SASL mechanism with which brokers authenticate to each other.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "sasl.mechanism.controller.protocol",
        Type.STRING,
        "GSSAPI",
        "The SASL mechanism with which nodes authenticate to controllers.",
    ),
    Option(
        "sasl.server.max.receive.size",
        Type.INT,
        512 << 10,
        "The maximum size in bytes of a request before and during SASL authentication.",
    ),
    Option(
        "connections.max.reauth.ms",
        Type.LONG,
        0,
        "The maximum lifetime of a SASL session (KIP-368). A client that has not re-authenticated by then "
        "is disconnected at its next request; 0 means no limit.",
    ),
    Option(
        "sasl.server.callback.handler.class",
        Type.CLASS,
        None,
        "The Java class that verifies SASL credentials. No Java code is loaded: the names of Apache Kafka's "
        "OAUTHBEARER handlers select Blumfeld's equivalents, and other classes are rejected.",
    ),
    Option(
        "sasl.client.callback.handler.class",
        Type.CLASS,
        None,
        "The Java class that handles SASL client callbacks.",
        effect=False,
    ),
    Option(
        "sasl.login.callback.handler.class",
        Type.CLASS,
        None,
        "The Java class that handles SASL login callbacks.",
        effect=False,
    ),
    Option("sasl.login.class", Type.CLASS, None, "The Java class that performs the SASL login.", effect=False),
    Option(
        "sasl.kerberos.service.name",
        Type.STRING,
        None,
        "The Kerberos principal name that the broker runs as.",
        effect=False,
        dynamic=_PER_BROKER,
    ),
    Option(
        "sasl.kerberos.kinit.cmd",
        Type.STRING,
        "/usr/bin/kinit",
        "The path of the Kerberos kinit command.",
        effect=False,
        dynamic=_PER_BROKER,
    ),
    Option(
        "sasl.kerberos.ticket.renew.window.factor",
        Type.DOUBLE,
        0.8,
        "The fraction of a Kerberos ticket's lifetime after which it is renewed.",
        effect=False,
        dynamic=_PER_BROKER,
    ),
    Option(
        "sasl.kerberos.ticket.renew.jitter",
        Type.DOUBLE,
        0.05,
        "The maximum random jitter added to the renewal time of a Kerberos ticket.",
        effect=False,
        dynamic=_PER_BROKER,
    ),
    Option(
        "sasl.kerberos.min.time.before.relogin",
        Type.LONG,
        60_000,
        "The minimum time between two Kerberos login attempts.",
        effect=False,
        dynamic=_PER_BROKER,
    ),
    Option(
        "sasl.kerberos.principal.to.local.rules",
        Type.LIST,
        ["DEFAULT"],
        "The rules that map Kerberos principals to user names.",
        Members(),
        effect=False,
        dynamic=_PER_BROKER,
    ),
)
