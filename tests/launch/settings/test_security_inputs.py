"""Every security property and variable of Apache's, Confluent's and Bitnami's images is applied, refused or harmless.

The variable names come from Apache Kafka's `docker/resources/common-scripts/configure`, Confluent's
`kafka/include/etc/confluent/docker/configure`, and Bitnami's `kafka-env.sh` and `libkafka.sh` (3.8 and 4.3). All three
images also accept every broker property as a variable.

The tables check that an input reaches the listener's configuration. The tests in `tests/security/` and
`test_bitnami.py` show that a listener enforces that configuration.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from blumfeld.config.kafka_config import Config
from blumfeld.config.options import AUTHORIZER_PROPERTIES, BROKER_OPTIONS
from blumfeld.config.tables import oauth, sasl, tls, tokens
from blumfeld.config.values import ConfigError, format_value
from blumfeld.config.variables import FILE_VARIABLES, JAVA_OPTIONS, USERS, variable_of
from blumfeld.launch.container import mounted_keys
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import resolve
from tests.helpers.certificates import Certificates
from tests.launch.security.admission import JAAS, PLAIN, node, started, variables, warnings_of

STANDARD = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
JAVA = "com.example.Custom"

APPLIED_PROPERTIES = {
    "allow.everyone.if.no.acl.found": "true",
    "authorizer.class.name": STANDARD,
    "config.providers": "env",
    "connection.failed.authentication.delay.ms": "7",
    "connections.max.reauth.ms": "7",
    "delegation.token.expiry.check.interval.ms": "7",
    "delegation.token.expiry.time.ms": "7",
    "delegation.token.max.lifetime.ms": "7",
    "delegation.token.secret.key": "key",
    "listener.security.protocol.map": "CLIENT:SSL,CONTROLLER:SSL",
    "max.connection.creation.rate": "7",
    "max.connections": "7",
    "max.connections.per.ip": "7",
    "max.connections.per.ip.overrides": "127.0.0.1:7",
    "sasl.enabled.mechanisms": "SCRAM-SHA-512",
    "sasl.jaas.config": f"{PLAIN};",
    "sasl.login.read.timeout.ms": "7",
    "sasl.mechanism.controller.protocol": "PLAIN",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "sasl.oauthbearer.allow.unverified.audience": "true",
    "sasl.oauthbearer.allow.unverified.issuer": "true",
    "sasl.oauthbearer.client.credentials.client.id": "id",
    "sasl.oauthbearer.client.credentials.client.secret": "secret",
    "sasl.oauthbearer.clock.skew.seconds": "7",
    "sasl.oauthbearer.expected.audience": "kafka",
    "sasl.oauthbearer.expected.issuer": "issuer",
    "sasl.oauthbearer.jwks.endpoint.refresh.ms": "7",
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms": "7",
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms": "7",
    "sasl.oauthbearer.jwks.endpoint.url": "file:///keys.json",
    "sasl.oauthbearer.scope": "scope",
    "sasl.oauthbearer.scope.claim.name": "scp",
    "sasl.oauthbearer.sub.claim.name": "user",
    "sasl.oauthbearer.token.endpoint.url": "file:///token",
    "sasl.server.max.receive.size": "7",
    "ssl.allow.dn.changes": "true",
    "ssl.allow.san.changes": "true",
    "ssl.cipher.suites": "TLS_AES_256_GCM_SHA384",
    "ssl.client.auth": "required",
    "ssl.enabled.protocols": "TLSv1.3",
    "ssl.endpoint.identification.algorithm": "",
    "ssl.key.password": "secret",
    "ssl.keystore.certificate.chain": "PEM",
    "ssl.keystore.key": "PEM",
    "ssl.keystore.location": "/keys",
    "ssl.keystore.password": "secret",
    "ssl.keystore.type": "PKCS12",
    "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/",
    "ssl.protocol": "TLSv1.2",
    "ssl.truststore.certificates": "PEM",
    "ssl.truststore.location": "/trusted",
    "ssl.truststore.password": "secret",
    "ssl.truststore.type": "PKCS12",
    "super.users": "User:admin",
}

_CONTROLLER_JAAS = "listener.name.controller.plain.sasl.jaas.config"
APPLIED_VARIABLES = {
    # variable: (its value, the property that it sets, a part of that property's value); DIR has the files
    "KAFKA_SSL_KEYSTORE_FILENAME": ("keys.jks", "ssl.keystore.location", "DIR/keys.jks"),
    "KAFKA_SSL_TRUSTSTORE_FILENAME": ("trusted.jks", "ssl.truststore.location", "DIR/trusted.jks"),
    "KAFKA_SSL_KEY_CREDENTIALS": ("password", "ssl.key.password", "grün"),
    "KAFKA_SSL_KEYSTORE_CREDENTIALS": ("password", "ssl.keystore.password", "grün"),
    "KAFKA_SSL_TRUSTSTORE_CREDENTIALS": ("password", "ssl.truststore.password", "grün"),
    "KAFKA_BROKER_USER": ("ada", JAAS, "user_ada="),
    "KAFKA_BROKER_PASSWORD": ("other", JAAS, '"other"'),
    "KAFKA_CLIENT_USERS": ("ada", JAAS, "user_ada="),
    "KAFKA_CLIENT_PASSWORDS": ("other", JAAS, '"other"'),
    "KAFKA_INTER_BROKER_USER": ("ada", JAAS, 'username="ada"'),
    "KAFKA_INTER_BROKER_PASSWORD": ("other", JAAS, 'password="other"'),
    "KAFKA_CONTROLLER_USER": ("ada", _CONTROLLER_JAAS, 'username="ada"'),
    "KAFKA_CONTROLLER_PASSWORD": ("other", _CONTROLLER_JAAS, 'password="other"'),
    "KAFKA_CERTIFICATE_PASSWORD": ("other", "ssl.keystore.password", "other"),
    "KAFKA_CFG_SASL_ENABLED_MECHANISMS": ("OAUTHBEARER", "sasl.enabled.mechanisms", "OAUTHBEARER"),
    "KAFKA_CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS": ("localhost:1", "controller.quorum.bootstrap.servers", ":1"),
    "KAFKA_INITIAL_CONTROLLERS": ("1@localhost:1:bbbbbbbbbbbbbbbbbbbbbA", "blumfeld.initial.controllers", "1@"),
    "KAFKA_MOUNTED_CONF_DIR": ("DIR/other", "super.users", "User:mounted"),
    "KAFKA_TLS_CLIENT_AUTH": ("requested", "ssl.client.auth", "requested"),
    "KAFKA_TLS_CLIENT_CLIENT_AUTH": ("requested", "listener.name.client.ssl.client.auth", "requested"),
    "KAFKA_TLS_TRUSTSTORE_FILE": ("/trusted.jks", "ssl.truststore.location", "/trusted.jks"),
    "KAFKA_TLS_TYPE": ("PEM", "ssl.keystore.type", "PEM"),
    **dict.fromkeys(JAVA_OPTIONS, ("-Djava.security.auth.login.config=DIR/jaas", "sasl.jaas.config", "user_file=")),
}

_OAUTH = {"KAFKA_SASL_ENABLED_MECHANISMS": "OAUTHBEARER"}
REFUSED: list[tuple[str, dict[str, str]]] = [
    # (text that the error must contain, variables added to those of a SASL_SSL listener)
    *(
        (name, {variable_of(name): JAVA})
        for name in (
            "alter.config.policy.class.name",
            "authorizer.class.name",
            "broker.interceptor.class",
            "create.topic.policy.class.name",
            "principal.builder.class",
            "sasl.server.callback.handler.class",
            "security.providers",
            "ssl.engine.factory.class",
            "ssl.trustmanager.algorithm",
        )
    ),
    ("authorizer.class.name", {"KAFKA_AUTHORIZER_CLASS_NAME": JAVA, "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND": "true"}),
    ("authorizer.class.name", {"KAFKA_AUTHORIZER_CLASS_NAME": "io.confluent.kafka.security.authorizer.Confluent"}),
    ("principal.builder.class", {"KAFKA_LISTENER_NAME_CLIENT_PRINCIPAL_BUILDER_CLASS": JAVA}),
    (
        "principal.builder.class",
        {"KAFKA_LISTENER_NAME_CONTROLLER_PRINCIPAL_BUILDER_CLASS": JAVA, "KAFKA_AUTHORIZER_CLASS_NAME": STANDARD},
    ),
    (
        "sasl.server.callback.handler.class",
        {"KAFKA_LISTENER_NAME_CLIENT_PLAIN_SASL_SERVER_CALLBACK_HANDLER_CLASS": JAVA},
    ),
    ("sasl.server.callback.handler.class", {**_OAUTH, "KAFKA_SASL_SERVER_CALLBACK_HANDLER_CLASS": JAVA}),
    ("sasl.oauthbearer.jwt.validator.class", {**_OAUTH, "KAFKA_SASL_OAUTHBEARER_JWT_VALIDATOR_CLASS": JAVA}),
    ("GSSAPI", {"KAFKA_SASL_ENABLED_MECHANISMS": "GSSAPI"}),
    ("LdapLoginModule", {variable_of(JAAS): "com.example.LdapLoginModule required;"}),
    ("config.providers", {"KAFKA_CONFIG_PROVIDERS": "vault", "KAFKA_CONFIG_PROVIDERS_VAULT_CLASS": JAVA}),
    ("enable.fips", {"KAFKA_ENABLE_FIPS": "true"}),
    ("security.inter.broker.protocol", {"KAFKA_SECURITY_INTER_BROKER_PROTOCOL": "SSL"}),
    ("ssl.client.auth", {"KAFKA_TLS_CLIENT_CLIENT_AUTH": "yes"}),
    ("listener.name.clinet.ssl.client.auth", {"KAFKA_TLS_CLINET_CLIENT_AUTH": "required"}),
    ("listener CONTROLLER is PLAINTEXT", {"KAFKA_TLS_CONTROLLER_CLIENT_AUTH": "required"}),
    ("KAFKA_CLIENT_PASSWORDS", {"KAFKA_CLIENT_USERS": "sam", "KAFKA_CLIENT_PASSWORDS": "with,comma"}),
    ("ALLOW_PLAINTEXT_LISTENER", {**variables(node("PLAINTEXT")), "ALLOW_PLAINTEXT_LISTENER": "no"}),
    ("checkRevocation", {"KAFKA_OPTS": "-Dcom.sun.net.ssl.checkRevocation=true", "KAFKA_SSL_CLIENT_AUTH": "required"}),
    ("jdk.tls.server.cipherSuites", {"KAFKA_OPTS": "-Djdk.tls.server.cipherSuites=TLS_AES_256_GCM_SHA384"}),
    ("jdk.tls.server.protocols", {"JAVA_TOOL_OPTIONS": "-Djdk.tls.server.protocols=TLSv1.3"}),
    ("jdk.tls.disabledAlgorithms", {"KAFKA_OPTS": "-Djava.security.properties=DIR/java.security"}),
    ("javax.net.ssl.trustStore", {"KAFKA_OPTS": "-Djavax.net.ssl.trustStore=/a", "KAFKA_SSL_CLIENT_AUTH": "required"}),
    (
        "automatic.config.providers",
        {"KAFKA_CONFIG_PROVIDERS": "env", "KAFKA_OPTS": "-Dorg.apache.kafka.automatic.config.providers=none"},
    ),
]

_OUTBOUND = "only affects how this node authenticates to others, which still check it"
_KERBEROS = "only GSSAPI uses it, and GSSAPI is refused"
_ZOOKEEPER = "there is no ZooKeeper to connect to"
_JMX = "there is no JMX port"
_CLIENT_FILES = "only affects the producer.properties and consumer.properties that Bitnami's image writes"
HARMLESS_PROPERTIES = {
    # Each is accepted with a warning. A name ending in a dot covers all ignored options with that prefix.
    "client.quota.callback.class": "limits rates, not access",
    "early.start.listeners": "opens listeners earlier; here client listeners wait for the ACLs",
    "sasl.client.callback.handler.class": _OUTBOUND,
    "sasl.kerberos.": _KERBEROS,
    "sasl.login.": _OUTBOUND,
    "sasl.oauthbearer.assertion.": _OUTBOUND,
    "sasl.oauthbearer.jwt.retriever.class": _OUTBOUND,
    "ssl.keymanager.algorithm": "selects the broker's own key",
    "ssl.provider": "selects an implementation of the same protocols",
    "ssl.secure.random.implementation": "OpenSSL has its own generator",
}
HARMLESS_VARIABLES = {
    "KAFKA_CLIENT_LISTENER": _CLIENT_FILES,
    "KAFKA_CLIENT_LISTENER_NAME": _CLIENT_FILES,
    "KAFKA_CLIENT_SASL_MECHANISM": _CLIENT_FILES,
    "KAFKA_CLUSTER_ID": "names the cluster, and is applied",
    "KAFKA_KRAFT_CLUSTER_ID": "names the cluster, and is applied",
    "KAFKA_CONFLUENT_AUTHORIZER_ACCESS_RULE_PROVIDERS": "Confluent's role-based authorizer is refused",
    "KAFKA_CONFLUENT_METADATA_SERVER_LISTENERS": "there is no metadata service to secure",
    "KAFKA_JMX_HOSTNAME": _JMX,
    "KAFKA_JMX_PORT": _JMX,
    "KAFKA_LDAP_JAVA_NAMING_PROVIDER_URL": "only Confluent's callback handler reads it, which is refused",
    "KAFKA_SECURITY_PROTOCOL": "a client property; brokers ignore it",
    "KAFKA_ZOOKEEPER_PASSWORD": _ZOOKEEPER,
    "KAFKA_ZOOKEEPER_PROTOCOL": _ZOOKEEPER,
    "KAFKA_ZOOKEEPER_SET_ACL": _ZOOKEEPER,
    "KAFKA_ZOOKEEPER_SSL_CLIENT_ENABLE": _ZOOKEEPER,
    "KAFKA_ZOOKEEPER_TLS_KEYSTORE_PASSWORD": _ZOOKEEPER,
    "KAFKA_ZOOKEEPER_TLS_TRUSTSTORE_FILE": _ZOOKEEPER,
    "KAFKA_ZOOKEEPER_TLS_TRUSTSTORE_PASSWORD": _ZOOKEEPER,
    "KAFKA_ZOOKEEPER_TLS_TYPE": _ZOOKEEPER,
    "KAFKA_ZOOKEEPER_TLS_VERIFY_HOSTNAME": _ZOOKEEPER,
    "KAFKA_ZOOKEEPER_USER": _ZOOKEEPER,
    "ZOOKEEPER_SASL_ENABLED": _ZOOKEEPER,
}


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("mounted")
    Certificates(directory)
    (directory / "password").write_text("grün\r\n", encoding="utf-16")
    (directory / "jaas").write_text(f'KafkaServer {{ {PLAIN} user_file="x"; }};')
    (directory / "java.security").write_text("jdk.tls.disabledAlgorithms=TLSv1.2\n")
    (directory / "other").mkdir()
    (directory / "other" / "server.properties").write_text("super.users=User:mounted\n")
    for name in ("keystore.jks", "keystore.pem", "keystore.key", "truststore.pem"):
        (directory / f"kafka.{name}").write_text(name)
    return directory


@pytest.fixture
def secured(files: Path) -> dict[str, str]:
    """The variables of a node with a SASL_SSL listener."""
    keys = {"ssl.keystore.type": "PEM", "ssl.keystore.location": str(files / "server.pem")}
    return variables({**node("SASL_SSL"), **keys, "sasl.enabled.mechanisms": "PLAIN", JAAS: f'{PLAIN} user_sam="x";'})


def value_of(config: Config, name: str) -> str:
    return (format_value(BROKER_OPTIONS[name], config[name]) if name in config else config.unknown.get(name)) or ""


def test_every_security_option_and_variable_is_classified() -> None:
    options = {option.name for table in (tls, sasl, oauth, tokens) for option in table.OPTIONS}
    options |= {name for name in BROKER_OPTIONS if re.search(r"secur|auth|policy\.class|provider|max\.conn", name)}
    classified = {*APPLIED_PROPERTIES, *(name for name, _ in REFUSED)}
    left = {
        name for name in options | AUTHORIZER_PROPERTIES if name not in classified and not name.startswith("blumfeld.")
    }
    assert {name for name in left if not name.startswith(tuple(HARMLESS_PROPERTIES))} == set()
    assert [name for name in left if BROKER_OPTIONS[name].effect] == []
    names = {name.removesuffix("_FILE") for name in (*USERS, *FILE_VARIABLES)}
    assert names <= {*APPLIED_VARIABLES, *HARMLESS_VARIABLES}


@pytest.mark.parametrize("prefix", ["KAFKA_", "KAFKA_CFG_"])
def test_security_properties_reach_the_configuration(prefix: str) -> None:
    config = resolve(StartOptions(), variables({**node("SSL"), **APPLIED_PROPERTIES}, prefix), dry=True).config
    assert {name: value_of(config, name) for name in APPLIED_PROPERTIES} == APPLIED_PROPERTIES
    assert all(BROKER_OPTIONS[name].effect for name in APPLIED_PROPERTIES.keys() - AUTHORIZER_PROPERTIES)


@pytest.mark.parametrize(
    "variable", [*APPLIED_VARIABLES, *(name for name in FILE_VARIABLES if name[:-5] in APPLIED_VARIABLES)]
)
def test_security_variables_reach_the_configuration(
    files: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    monkeypatch.setattr(mounted_keys, "SECRETS", str(files))
    monkeypatch.setattr(mounted_keys, "CERTIFICATES", (str(files),))
    row = APPLIED_VARIABLES.get(variable) or APPLIED_VARIABLES[variable.removesuffix("_FILE")]
    value, name, expected = (text.replace("DIR", str(files)) for text in row)
    if variable not in APPLIED_VARIABLES:
        (tmp_path / "value").write_text(f"{value}\r\n", encoding="utf-8-sig")
        value = str(tmp_path / "value")
    properties = {**node("SASL_SSL"), "listener.security.protocol.map": "CLIENT:SASL_SSL,CONTROLLER:SASL_SSL"}
    passwords = {f"KAFKA_{owner}_PASSWORD": "x" for owner in ("BROKER", "INTER_BROKER", "CONTROLLER")}
    environment = {**variables(properties, "KAFKA_CFG_"), **passwords, "KAFKA_BROKER_USER": "sam"}
    del environment["KAFKA_CFG_CONTROLLER_QUORUM_VOTERS"]
    assert expected not in value_of(resolve(StartOptions(), environment, dry=True).config, name)
    config = resolve(StartOptions(), {**environment, variable: value}, dry=True).config
    assert expected in value_of(config, name)
    assert config.warnings == []


@pytest.mark.parametrize(("name", "environment"), REFUSED)
def test_unenforceable_security_settings_are_rejected(
    files: Path, secured: dict[str, str], name: str, environment: dict[str, str]
) -> None:
    given = {variable: value.replace("DIR", str(files)) for variable, value in environment.items()}
    with pytest.raises(ConfigError, match=re.escape(name)):
        started({**secured, **given})


@pytest.mark.parametrize("name", [name for name in HARMLESS_PROPERTIES if not name.endswith(".")])
def test_harmless_properties_are_reported(secured: dict[str, str], name: str) -> None:
    (warning,) = warnings_of(started({**secured, variable_of(name): "CONTROLLER"}))
    assert warning.startswith(f"{name} (environment) has no effect")


def test_harmless_variables_change_no_setting(secured: dict[str, str]) -> None:
    config = started({**secured, **dict.fromkeys(HARMLESS_VARIABLES, "4L6g3nShT-eMCtK--X86sw")})
    assert dict(config) == dict(started(secured))


def test_kafkas_own_classes_are_accepted(secured: dict[str, str]) -> None:
    package = "org.apache.kafka.common.security"
    classes = {
        "principal.builder.class": f"{package}.authenticator.DefaultKafkaPrincipalBuilder",
        "sasl.server.callback.handler.class": f"{package}.plain.internals.PlainServerCallbackHandler",
        "ssl.trustmanager.algorithm": "SunX509",
        "create.topic.policy.class.name": "",
    }
    assert warnings_of(started({**secured, **variables(classes)})) == []
