"""Options for SASL authentication."""

from __future__ import annotations

from blumfeld.config.values import Dynamic, Members, Option, Type

_PER_BROKER = Dynamic.PER_BROKER

OPTIONS = (
    Option(
        "sasl.enabled.mechanisms",
        Type.LIST,
        ["GSSAPI"],
        "The SASL mechanisms by which clients may log in. GSSAPI (Kerberos) is not served, so a listener with SASL "
        "needs this.",
        Members(),
        dynamic=_PER_BROKER,
    ),
    Option(
        "sasl.jaas.config",
        Type.PASSWORD,
        None,
        "The login module and its options, as in JAAS files. A broker's belongs to a listener and a mechanism: "
        "listener.name.<listener>.<mechanism>.sasl.jaas.config.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "sasl.mechanism.inter.broker.protocol",
        Type.STRING,
        "GSSAPI",
        "The SASL mechanism by which brokers log in to each other.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "sasl.mechanism.controller.protocol",
        Type.STRING,
        "GSSAPI",
        "The SASL mechanism by which nodes log in to controllers.",
    ),
    Option(
        "sasl.server.max.receive.size",
        Type.INT,
        512 << 10,
        "The largest message before and during a login, in bytes.",
    ),
    Option(
        "connections.max.reauth.ms",
        Type.LONG,
        0,
        "How long a login lasts: clients log in anew before that, or are cut off at their next request (KIP-368). "
        "0: as long as the connection.",
    ),
    Option(
        "sasl.server.callback.handler.class",
        Type.CLASS,
        None,
        "A Java class that knows the users. Those of Apache Kafka for bearer tokens are known by name; others are "
        "refused.",
    ),
    Option("sasl.client.callback.handler.class", Type.CLASS, None, "A Java class for clients' logins.", effect=False),
    Option("sasl.login.callback.handler.class", Type.CLASS, None, "A Java class for logins.", effect=False),
    Option("sasl.login.class", Type.CLASS, None, "A Java class that logs in.", effect=False),
    Option(
        "sasl.kerberos.service.name",
        Type.STRING,
        None,
        "The Kerberos principal's name.",
        effect=False,
        dynamic=_PER_BROKER,
    ),
    Option(
        "sasl.kerberos.kinit.cmd",
        Type.STRING,
        "/usr/bin/kinit",
        "The path of Kerberos' kinit.",
        effect=False,
        dynamic=_PER_BROKER,
    ),
    Option(
        "sasl.kerberos.ticket.renew.window.factor",
        Type.DOUBLE,
        0.8,
        "When a Kerberos ticket is renewed, as a part of its life.",
        effect=False,
        dynamic=_PER_BROKER,
    ),
    Option(
        "sasl.kerberos.ticket.renew.jitter",
        Type.DOUBLE,
        0.05,
        "The random part of the time until a Kerberos ticket is renewed.",
        effect=False,
        dynamic=_PER_BROKER,
    ),
    Option(
        "sasl.kerberos.min.time.before.relogin",
        Type.LONG,
        60_000,
        "The least time between two Kerberos logins.",
        effect=False,
        dynamic=_PER_BROKER,
    ),
    Option(
        "sasl.kerberos.principal.to.local.rules",
        Type.LIST,
        ["DEFAULT"],
        "How Kerberos principals become names of users.",
        Members(),
        effect=False,
        dynamic=_PER_BROKER,
    ),
)
