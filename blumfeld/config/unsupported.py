"""Rejects configurations that ask for unsupported features, and warns about settings that are probably mistakes.

Ignoring such a configuration could leave a broker unsecured, or make it form its own cluster instead of joining one.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from blumfeld.config.ineffective import ineffective_settings
from blumfeld.config.kafka_config import is_implicit_origin
from blumfeld.config.options import AUTHORIZER_PROPERTIES
from blumfeld.config.restrictions import check_restrictions
from blumfeld.config.topics import INTERNAL_TOPIC_SEGMENT_PROPERTIES, MIN_SEGMENT_BYTES
from blumfeld.config.values import ConfigError
from blumfeld.config.variables import variable_of

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config, Setting

_ZOOKEEPER = "zookeeper.connect"
_ROLES = "process.roles"
_MULTI_BROKER_HINTS = (
    "offsets.topic.replication.factor",
    "default.replication.factor",
    "min.insync.replicas",
    "node.id",
    "broker.id",
)


def check_supported(config: Config, *, alone: bool = True) -> None:
    """Raise ConfigError if the configuration requires an unsupported feature.

    `alone` is true unless this node is part of a local multi-broker cluster (`--brokers`).
    """
    if config.str("authorizer.class.name"):
        from blumfeld.config.authorization import check_authorization

        check_authorization(config, alone=alone)
    _check_zookeeper(config, alone=alone)
    check_restrictions(config)


def config_warnings(config: Config, *, has_drives: bool = False) -> Iterator[str]:
    """Yield warnings about settings that are accepted but do not have the intended effect.

    `has_drives` is whether paths on this system can start with a drive letter.
    """
    if config.str("authorizer.class.name") or AUTHORIZER_PROPERTIES & config.unknown.keys():
        from blumfeld.config import authorization

        yield from authorization.config_warnings(config)
    yield from ineffective_settings(config)
    own = _user_setting(config, "log.dir")
    if own is not None and config.is_given("log.dirs") and is_implicit_origin(config.origin("log.dirs")):
        yield (
            f"log.dir={own.text} ({own.origin}) has no effect, because log.dirs is already "
            f"{config.text('log.dirs')}. Set log.dirs instead"
        )
    for name in INTERNAL_TOPIC_SEGMENT_PROPERTIES:
        if config.int(name) < MIN_SEGMENT_BYTES:
            yield (
                f"{name}={config.text(name)} is below the minimum segment size; the topic is created with "
                f"{MIN_SEGMENT_BYTES}"
            )
    for directory in config.log_dirs:
        if not has_drives and directory[:1].isalpha() and directory[1:2] == ":":
            yield (
                f"{directory} is treated as a directory name, not as a Windows drive; write the path as /path/to/data"
            )


def _check_zookeeper(config: Config, *, alone: bool) -> None:
    """Raise ConfigError if `zookeeper.connect` is set without `process.roles`.

    ZooKeeper is not supported, so each such node would form its own cluster. The error lists the KRaft properties to
    use instead.

    There is one exception, because single-broker Compose files often set `zookeeper.connect` in an environment
    variable. Such a variable is accepted if no other setting suggests a cluster of several brokers.
    """
    layer = next((layer for layer in reversed(config.layers) if layer.properties.get(_ZOOKEEPER)), None)
    if layer is None or _user_setting(config, _ROLES):
        return
    is_variable = layer.origin == "environment"
    hint = _multi_broker_hint(config) if alone else None
    if is_variable and hint is None:
        return
    clients = config.text("listeners") if config.origin("listeners") == layer.origin else "PLAINTEXT://:9092"
    lines = {
        _ROLES: "broker,controller",
        "listeners": f"{clients},CONTROLLER://:9093",
        "controller.listener.names": "CONTROLLER",
    }
    cause = f"ZooKeeper is not supported (Apache Kafka removed it in 4.0), and {_ROLES} is missing"
    if hint:
        cause += (
            f". The setting {hint} suggests several brokers, and all brokers of a cluster must have the same "
            "controller.quorum.voters"
        )
        lines["controller.quorum.voters"] = "1@HOST:9093,2@HOST:9093,…"
    written = "\n  ".join(f"{variable_of(name) if is_variable else name}={text}" for name, text in lines.items())
    reason = (
        f"{cause}. Replace {'the variables' if is_variable else 'the lines'} that begin with "
        f"{variable_of('zookeeper') if is_variable else 'zookeeper'} with:\n  {written}"
    )
    raise ConfigError(_ZOOKEEPER, config.unknown.get(_ZOOKEEPER), layer.origin, reason=reason)


def _multi_broker_hint(config: Config) -> str | None:
    """Return a `name=value` setting that suggests a multi-broker cluster, or None if there is none."""
    for name in _MULTI_BROKER_HINTS:
        setting = _user_setting(config, name)
        if setting is not None and int(setting.text) > 1:
            return f"{name}={setting.text}"
    return None


def _user_setting(config: Config, name: str) -> Setting | None:
    """Return the user's own setting of an option, or None if there is none.

    Defaults from `blumfeld up`, the container image and the profile do not count as the user's settings.
    """
    return next((setting for setting in config.settings(name) if not is_implicit_origin(setting.origin)), None)
