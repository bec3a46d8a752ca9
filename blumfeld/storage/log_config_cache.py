"""Builds each log's configuration from the broker's configuration and the topic's overrides.

Most topics have either no overrides or the same overrides as other topics, so equal configurations are computed once
and shared. This saves a fifth of the time needed to create a thousand topics.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from blumfeld.config.topics import topic_config
from blumfeld.storage.log.log_config import BROKER_PROPERTIES, DECOMPRESSION_LIMIT, LogConfig

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config

MAX_CACHED_CONFIGS = 256
"""The maximum number of cached log configurations."""


class LogConfigCache:
    """A cache of log configurations for one broker configuration.

    A new instance is created when the broker's configuration changes. `before` is the previous instance. If the change
    does not affect one of its `LogConfig` objects, that object is reused, so that the logs that use it need no update.
    """

    def __init__(self, config: Config, before: LogConfigCache | None = None) -> None:
        self._config = config
        self._cache: dict[tuple[tuple[str, str], ...], LogConfig] = {}
        self._before = {} if before is None else before._cache
        self.default = self.of({})
        """The configuration of a topic without overrides."""

    def of(self, overrides: Mapping[str, str] | None) -> LogConfig:
        """Return the log configuration for a topic's complete set of overrides."""
        key = tuple(sorted(overrides.items())) if overrides else ()
        found = self._cache.get(key)
        if found is None:
            if len(self._cache) >= MAX_CACHED_CONFIGS:
                self._cache.clear()
            config = self._config
            values = {**topic_config(config, overrides), **{name: config[name] for name in BROKER_PROPERTIES.values()}}
            if not config.is_given(DECOMPRESSION_LIMIT):
                values[DECOMPRESSION_LIMIT] = None
            found = LogConfig.from_topic(values)
            before = self._before.get(key, found)
            found = self._cache[key] = before if before == found else found
        return found
