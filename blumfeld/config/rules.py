"""Validation rules that involve several broker properties, matching the checks that Apache Kafka makes at startup.

The options table validates single values, and `listeners.py` validates the listener and quorum properties.

Invariant: when two properties conflict, the error names the one from the source with the higher precedence, because
that one was probably changed last.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from blumfeld.config.options import find_option, is_standard_plugin
from blumfeld.config.placeholders import find_placeholders, is_intended
from blumfeld.config.values import HIDDEN, ConfigError

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config

_AT_MOST = (
    ("replica.fetch.wait.max.ms", "replica.socket.timeout.ms"),
    ("replica.fetch.wait.max.ms", "replica.lag.time.max.ms"),
    ("log.cleaner.min.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"),
    ("group.consumer.min.heartbeat.interval.ms", "group.consumer.heartbeat.interval.ms"),
    ("group.consumer.heartbeat.interval.ms", "group.consumer.max.heartbeat.interval.ms"),
    ("group.consumer.min.session.timeout.ms", "group.consumer.session.timeout.ms"),
    ("group.consumer.session.timeout.ms", "group.consumer.max.session.timeout.ms"),
    ("group.consumer.min.assignment.interval.ms", "group.consumer.assignment.interval.ms"),
    ("group.consumer.assignment.interval.ms", "group.consumer.max.assignment.interval.ms"),
    ("group.share.min.heartbeat.interval.ms", "group.share.heartbeat.interval.ms"),
    ("group.share.heartbeat.interval.ms", "group.share.max.heartbeat.interval.ms"),
    ("group.share.min.session.timeout.ms", "group.share.session.timeout.ms"),
    ("group.share.session.timeout.ms", "group.share.max.session.timeout.ms"),
    ("group.share.min.assignment.interval.ms", "group.share.assignment.interval.ms"),
    ("group.share.assignment.interval.ms", "group.share.max.assignment.interval.ms"),
    ("group.share.min.delivery.count.limit", "group.share.delivery.count.limit"),
    ("group.share.delivery.count.limit", "group.share.max.delivery.count.limit"),
    ("group.share.min.record.lock.duration.ms", "group.share.record.lock.duration.ms"),
    ("group.share.record.lock.duration.ms", "group.share.max.record.lock.duration.ms"),
    ("group.share.min.partition.max.record.locks", "group.share.partition.max.record.locks"),
    ("group.share.partition.max.record.locks", "group.share.max.partition.max.record.locks"),
    ("group.share.max.size", "group.share.max.share.sessions"),
    ("group.streams.min.heartbeat.interval.ms", "group.streams.heartbeat.interval.ms"),
    ("group.streams.heartbeat.interval.ms", "group.streams.max.heartbeat.interval.ms"),
    ("group.streams.min.session.timeout.ms", "group.streams.session.timeout.ms"),
    ("group.streams.session.timeout.ms", "group.streams.max.session.timeout.ms"),
    ("group.streams.min.assignment.interval.ms", "group.streams.assignment.interval.ms"),
    ("group.streams.assignment.interval.ms", "group.streams.max.assignment.interval.ms"),
    ("group.streams.min.task.offset.interval.ms", "group.streams.task.offset.interval.ms"),
    ("group.streams.num.standby.replicas", "group.streams.max.standby.replicas"),
    ("group.streams.num.warmup.replicas", "group.streams.max.warmup.replicas"),
)
"""Pairs of properties in which the first must not exceed the second."""

_LESS = (
    ("group.consumer.heartbeat.interval.ms", "group.consumer.session.timeout.ms"),
    ("group.share.heartbeat.interval.ms", "group.share.session.timeout.ms"),
    ("group.streams.heartbeat.interval.ms", "group.streams.session.timeout.ms"),
)
"""Pairs of properties in which the first must be less than the second."""

_CLEANER_MEMORY = 1 << 20


def check_rules(config: Config) -> None:
    """Raise ConfigError for the first rule that the configuration violates."""
    for error in rule_violations(config):
        raise error


def rule_violations(config: Config) -> Iterator[ConfigError]:
    """Yield a ConfigError for each rule that the configuration violates."""
    for small, large in _AT_MOST:
        if config.int(small) > config.int(large):
            yield _ordering_error(config, small, large, "at most", "at least")
    for small, large in _LESS:
        if config.int(small) >= config.int(large):
            yield _ordering_error(config, small, large, "less than", "more than")
    for rule in _RULES:
        yield from rule(config)


def config_warnings(config: Config) -> Iterator[str]:
    """Yield a warning if the broker heartbeat interval is more than half of the session timeout."""
    interval, session = config.int("broker.heartbeat.interval.ms"), config.int("broker.session.timeout.ms")
    if interval * 2 > session:
        yield (
            f"broker.heartbeat.interval.ms ({interval}) should be at most half of broker.session.timeout.ms "
            f"({session}); otherwise one late heartbeat can get the broker fenced"
        )


def _ordering_error(config: Config, small: str, large: str, small_relation: str, large_relation: str) -> ConfigError:
    if config.precedence(small) >= config.precedence(large):
        return _config_error(config, small, f"{small_relation} {large} ({config.text(large)})")
    return _config_error(config, large, f"{large_relation} {small} ({config.text(small)})")


def _config_error(config: Config, name: str, allowed: str = "", *, reason: str = "") -> ConfigError:
    return ConfigError(name, config.text(name), config.origin(name), allowed, reason=reason)


def _retention(config: Config) -> Iterator[ConfigError]:
    """Yield a ConfigError if the log retention time is 0, which would keep no records."""
    names = ("log.retention.ms", "log.retention.minutes", "log.retention.hours")
    name = next(name for name in names if config[name] is not None)
    if config[name] == 0:
        yield _config_error(config, name, "at least 1, or -1 for unlimited retention")


def _cleaner_memory(config: Config) -> Iterator[ConfigError]:
    size, threads = config.int("log.cleaner.dedupe.buffer.size"), config.int("log.cleaner.threads")
    if threads == 0:
        yield _config_error(config, "log.cleaner.threads", "at least 1")
    elif size // threads > _CLEANER_MEMORY:
        return
    elif threads > 1 and config.layers[config.precedence("log.cleaner.threads")].is_dynamic:
        limit = f"low enough to give each thread more than {_CLEANER_MEMORY} bytes of log.cleaner.dedupe.buffer.size"
        yield _config_error(config, "log.cleaner.threads", f"{limit} ({size})")
    else:
        yield _config_error(
            config,
            "log.cleaner.dedupe.buffer.size",
            f"more than {_CLEANER_MEMORY} bytes per cleaner thread (log.cleaner.threads is {threads})",
        )


def _queued_bytes(config: Config) -> Iterator[ConfigError]:
    queued, largest = config.int("queued.max.request.bytes"), config.int("socket.request.max.bytes")
    if 0 < queued < largest:
        yield _ordering_error(config, "socket.request.max.bytes", "queued.max.request.bytes", "at most", "at least")


def _connections_per_address(config: Config) -> Iterator[ConfigError]:
    if config.int("max.connections.per.ip") == 0 and not config.str("max.connections.per.ip.overrides"):
        yield _config_error(
            config, "max.connections.per.ip", "at least 1 unless max.connections.per.ip.overrides is set"
        )


def _idle_connections(config: Config) -> Iterator[ConfigError]:
    delay, idle = "connection.failed.authentication.delay.ms", "connections.max.idle.ms"
    if 0 <= config.int(idle) <= config.int(delay):
        yield _ordering_error(config, delay, idle, "less than", "more than")


def _cordoned_directories(config: Config) -> Iterator[ConfigError]:
    name = "cordoned.log.dirs"
    cordoned = config.list(name)
    if "*" in cordoned:
        if len(cordoned) > 1:
            yield _config_error(config, name, "either * or a list of directories from log.dirs")
    elif "broker" in config.list("process.roles") and not set(cordoned) <= set(config.log_dirs):
        yield _config_error(config, name, f"a subset of the directories in log.dirs: {', '.join(config.log_dirs)}")


def _group_protocols(config: Config) -> Iterator[ConfigError]:
    name = "group.coordinator.rebalance.protocols"
    if "classic" not in config.list(name):
        yield _config_error(config, name, "a list that includes classic")


def _ids(config: Config) -> Iterator[ConfigError]:
    old, new = "broker.id", "node.id"
    both = (
        config.is_given(old) and config.is_given(new) and "cluster plan" not in (config.origin(old), config.origin(new))
    )
    if both and config[old] != config[new]:
        yield _config_error(config, old, f"the same as {new} ({config.text(new)}), or unset")


def _early_listeners(config: Config) -> Iterator[ConfigError]:
    name = "early.start.listeners"
    names = {text.partition("://")[0].strip().upper() for text in config.list("listeners")}
    names.update(config.list("controller.listener.names"))
    if not names.issuperset(config.list(name)):
        yield _config_error(config, name, f"a subset of the names in listeners: {', '.join(sorted(names))}")


def _joining_controllers(config: Config) -> Iterator[ConfigError]:
    name = "controller.quorum.auto.join.enable"
    if config.bool(name) and "controller" not in config.list("process.roles"):
        yield _config_error(
            config,
            name,
            reason=(
                "Only a controller can join the metadata quorum as a voter. Set the property to false, or add "
                "controller to process.roles"
            ),
        )


def _dynamic_security(config: Config) -> Iterator[ConfigError]:
    """Yield a ConfigError for each dynamic config that names a custom Java plugin or has a forbidden placeholder.

    Config provider placeholders are forbidden in sensitive dynamic configs, because providers resolve only static
    properties.
    """
    for layer in config.layers:
        for name, text in layer.properties.items() if layer.is_dynamic else ():
            option, value = find_option(name), str(text)
            if option is None:
                continue
            if option.sensitive and any(is_intended(found, value) for found in find_placeholders(value)):
                reason = (
                    "Config providers resolve static properties only. Give the dynamic config a value without "
                    "placeholders"
                )
                yield ConfigError(name, HIDDEN, layer.origin, reason=reason)
            elif not is_standard_plugin(option.name, value):
                yield ConfigError(
                    name,
                    value,
                    layer.origin,
                    reason="Java classes cannot be loaded. Leave the property at its default",
                )


_RULES: tuple[Callable[[Config], Iterator[ConfigError]], ...] = (
    _retention,
    _cleaner_memory,
    _queued_bytes,
    _connections_per_address,
    _idle_connections,
    _cordoned_directories,
    _group_protocols,
    _ids,
    _early_listeners,
    _joining_controllers,
    _dynamic_security,
)
