"""Environment variables as broker properties, by the rules of the images that people have.

Owns the names: `KAFKA_X` (Apache Kafka's image), `KAFKA_CFG_X` (Bitnami's), `BLUMFELD_DEFAULT_X` (what an image of ours
states as its defaults), and the few that are no property. Pure.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from blumfeld.config.options import LISTENER_PREFIX, option_behind

PREFIX = "KAFKA_"
LONG_PREFIX = "KAFKA_CFG_"
DEFAULT_PREFIX = "BLUMFELD_DEFAULT_"
MOUNTED_CONFIG = "BLUMFELD_MOUNTED_CONFIG"
"""A properties file that is read where it is there and no other is named."""
MOUNTED_DATA = "BLUMFELD_MOUNTED_DATA"
"""Directories, one of which becomes log.dirs where nobody names any."""
CLUSTER_ID = "CLUSTER_ID"
CLUSTER_ID_SYNONYMS = ("KAFKA_KRAFT_CLUSTER_ID", "KAFKA_CLUSTER_ID")
"""Of a node that is not formatted yet; later they have no effect, as in the images they come from."""
CREATE_TOPICS = "KAFKA_CREATE_TOPICS"
CREATE_TOPICS_SEPARATOR = "KAFKA_CREATE_TOPICS_SEPARATOR"
CREATE_TOPICS_PROPERTY = "blumfeld.create.topics"

USERS = tuple(
    f"KAFKA_{of}{suffix}"
    for of in (
        "CLIENT_USERS",
        "CLIENT_PASSWORDS",
        "INTER_BROKER_USER",
        "INTER_BROKER_PASSWORD",
        "CONTROLLER_USER",
        "CONTROLLER_PASSWORD",
    )
    for suffix in ("", "_FILE")
)
"""Of Bitnami's image: see `launch/container/mounted_users.py`."""

OLD_USERS = ("KAFKA_BROKER_USER", "KAFKA_BROKER_PASSWORD")
"""Bitnami's former names for KAFKA_CLIENT_USERS and KAFKA_CLIENT_PASSWORDS."""
INITIAL_CONTROLLERS = "KAFKA_INITIAL_CONTROLLERS"
INITIAL_CONTROLLERS_PROPERTY = "blumfeld.initial.controllers"
MOUNTED_CONF_DIR = "KAFKA_MOUNTED_CONF_DIR"
"""Bitnami's image: the directory with server.properties, kafka_jaas.conf and certs/."""
ALLOW_PLAINTEXT = "ALLOW_PLAINTEXT_LISTENER"
"""Bitnami's image: `no` demands a listener with SASL or TLS."""
_BITNAMI_ONLY = ("KAFKA_TLS_", "KAFKA_CERTIFICATE_PASSWORD", MOUNTED_CONF_DIR, ALLOW_PLAINTEXT)
FILE_VARIABLES = (
    *(name for name in USERS if name.endswith("_FILE")),
    *(f"{name}_FILE" for name in CLUSTER_ID_SYNONYMS),
    "JAVA_TOOL_OPTIONS_FILE",
    "KAFKA_CERTIFICATE_PASSWORD_FILE",
    "KAFKA_CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS_FILE",
    "KAFKA_CFG_SASL_ENABLED_MECHANISMS_FILE",
    "KAFKA_INITIAL_CONTROLLERS_FILE",
    "KAFKA_MOUNTED_CONF_DIR_FILE",
    "KAFKA_OPTS_FILE",
    "KAFKA_TLS_CLIENT_AUTH_FILE",
    "KAFKA_TLS_TRUSTSTORE_FILE_FILE",
    "KAFKA_TLS_TYPE_FILE",
)
"""Bitnami's image: each names a file that holds the value of the variable without `_FILE`."""
JAVA_OPTIONS = (
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
    "EXTRA_ARGS",
    "_JAVA_OPTIONS",
)
"""The variables from which a Java broker gets system properties, from the weakest to the strongest."""

_NOT_PROPERTIES = frozenset(
    {
        *USERS,
        *OLD_USERS,
        MOUNTED_CONF_DIR,
        "KAFKA_CLIENT_LISTENER",
        "KAFKA_CLIENT_SASL_MECHANISM",
        "KAFKA_CLIENT_LISTENER_NAME",
        *CLUSTER_ID_SYNONYMS,
        CREATE_TOPICS_SEPARATOR,
        "KAFKA_BOOTSTRAP_SERVERS",
        "KAFKA_BROKERS",
        "KAFKA_ENABLE_KRAFT",
        "KAFKA_GC_LOG_OPTS",
        "KAFKA_HEAP_OPTS",
        "KAFKA_HOME",
        "KAFKA_JMX_HOSTNAME",
        "KAFKA_JMX_OPTS",
        "KAFKA_JMX_PORT",
        "KAFKA_JVM_PERFORMANCE_OPTS",
        "KAFKA_LOG4J_LOGGERS",
        "KAFKA_LOG4J_OPTS",
        "KAFKA_LOG4J_ROOT_LOGLEVEL",
        "KAFKA_OPTS",
        "KAFKA_TOOLS_LOG4J_LOGLEVEL",
        "KAFKA_VERSION",
    }
)
_CLIENT_AUTH = r"KAFKA_TLS_(?:(.+)_)?CLIENT_AUTH"
_UNDERSCORES = "_+"
_SEPARATORS = {"_": ".", "__": "_", "___": "-"}
_NODE = frozenset(
    {
        "advertised.host.name",
        "advertised.listeners",
        "advertised.port",
        "broker.id",
        "broker.rack",
        "controller.listener.names",
        "controller.quorum.bootstrap.servers",
        "controller.quorum.voters",
        "inter.broker.listener.name",
        "listener.security.protocol.map",
        "listeners",
        "log.dir",
        "log.dirs",
        "metadata.log.dir",
        "node.id",
        "process.roles",
        "security.inter.broker.protocol",
        CREATE_TOPICS_PROPERTY,
        INITIAL_CONTROLLERS_PROPERTY,
    }
)
"""Properties that say who a node is, where it is reached, where its data are and what it begins with."""


def environment_properties(environment: Mapping[str, str]) -> dict[str, str | list[str]]:
    """The properties that `KAFKA_*` variables stand for, by the rule of Apache's image; `KAFKA_CFG_*` mean the same.

    One underscore is a dot, two an underscore, three a dash; variables that the images use otherwise are left out.
    """
    properties: dict[str, str | list[str]] = {}
    long = {}
    client_auth = {}
    for variable, value in environment.items():
        if variable == CREATE_TOPICS:
            properties[CREATE_TOPICS_PROPERTY] = _topics(value, environment.get(CREATE_TOPICS_SEPARATOR))
        elif variable == INITIAL_CONTROLLERS:
            properties[INITIAL_CONTROLLERS_PROPERTY] = value
        elif variable.startswith("KAFKA_TLS_") and (match := re.fullmatch(_CLIENT_AUTH, variable)):
            if value:
                client_auth[f"{LISTENER_PREFIX}{match[1].lower()}." if match[1] else ""] = value
        elif variable.startswith(LONG_PREFIX):
            long[_property(variable, LONG_PREFIX)] = value
        elif variable.startswith(PREFIX) and variable not in _NOT_PROPERTIES:
            properties[_property(variable, PREFIX)] = value
    properties.update(long)
    _name_advertised(properties)
    _restore_listener_names(properties)
    for prefix, value in client_auth.items():
        properties.setdefault(f"{prefix}ssl.client.auth", value)
    return properties


def _restore_listener_names(properties: dict[str, str | list[str]]) -> None:
    """Undo the dots that single underscores put into listener names such as SASL_SSL, and into SCRAM mechanisms."""
    names = [name for name in properties if name.startswith(LISTENER_PREFIX)]
    if not names:
        return
    mapped = str(properties.get("listener.security.protocol.map", "")).lower().split(",")
    listeners = {"sasl_ssl", "sasl_plaintext", *(pair.partition(":")[0].strip() for pair in mapped)}
    for name in names:
        restored = name.replace(".scram.sha.", ".scram-sha-")
        for listener in sorted(listeners, key=len, reverse=True):
            dotted = f"{LISTENER_PREFIX}{listener.replace('_', '.').replace('-', '.')}."
            candidate = f"{LISTENER_PREFIX}{listener}.{restored.removeprefix(dotted)}"
            if restored.startswith(dotted) and option_behind(candidate) is not None:
                restored = candidate
                break
        if restored != name:
            properties.setdefault(restored, properties.pop(name))


def _name_advertised(properties: dict[str, str | list[str]]) -> None:
    """`advertised.host.name` and `advertised.port`, which Apache Kafka had before 3.0, as `advertised.listeners`."""
    host = properties.pop("advertised.host.name", None)
    port = properties.pop("advertised.port", None)
    if host and "advertised.listeners" not in properties:
        properties["advertised.listeners"] = f"PLAINTEXT://{host}:{port or 9092}"


def default_properties(environment: Mapping[str, str]) -> dict[str, str]:
    """The properties that `BLUMFELD_DEFAULT_*` variables stand for: an image's own defaults."""
    return {_property(v, DEFAULT_PREFIX): value for v, value in environment.items() if v.startswith(DEFAULT_PREFIX)}


def without_node(environment: Mapping[str, str]) -> dict[str, str]:
    """An environment without what says which node a broker is: id, roles, addresses, cluster, directories, topics.

    For brokers that are started beside the one that these variables are meant for.
    """
    return {variable: value for variable, value in environment.items() if not _names_a_node(variable)}


def _names_a_node(variable: str) -> bool:
    if variable in (CLUSTER_ID, *CLUSTER_ID_SYNONYMS, CREATE_TOPICS, CREATE_TOPICS_SEPARATOR, INITIAL_CONTROLLERS):
        return True
    if variable.startswith((DEFAULT_PREFIX, MOUNTED_CONFIG, MOUNTED_DATA, *_BITNAMI_ONLY)):
        return True
    if variable in FILE_VARIABLES and variable not in USERS:
        return True
    prefix = LONG_PREFIX if variable.startswith(LONG_PREFIX) else PREFIX
    return variable.startswith(prefix) and _property(variable, prefix) in _NODE


def _property(variable: str, prefix: str) -> str:
    name = variable[len(prefix) :].lower()
    return re.sub(_UNDERSCORES, lambda run: _SEPARATORS.get(run.group(), run.group()), name)


def _topics(text: str, separator: str | None) -> str | list[str]:
    """Topics one by one, where another separator than the comma is given; a line end parts them in any case.

    Each character of it separates. `\\n` may be written as such: what a shell would make of `$'\\n'`.
    """
    if not separator:
        return text.strip().replace("\n", ",")
    for mark in separator.replace("\\n", "\n").replace("\\t", "\t"):
        text = text.replace(mark, "\n")
    return [line.strip() for line in text.split("\n") if line.strip()]


def variable_of(name: str) -> str:
    """The environment variable of a property: `log.segment.bytes` → `KAFKA_LOG_SEGMENT_BYTES`."""
    if name == CREATE_TOPICS_PROPERTY:
        return CREATE_TOPICS
    return PREFIX + name.replace("_", "__").replace("-", "___").replace(".", "_").upper()
