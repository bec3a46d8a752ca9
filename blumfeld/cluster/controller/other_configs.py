"""Validates the configs of groups and client metrics subscriptions, with Apache Kafka's error messages."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.controller.config_messages import validate_value
from blumfeld.cluster.controller.decision import NO_ERROR, ApiError
from blumfeld.config.durations import milliseconds
from blumfeld.config.group_options import BOUNDS, DEAD_LETTER_TOPIC, GROUP_OPTIONS, OFFSET_RESET, exceeded_bounds
from blumfeld.config.values import Option, Type, split_list
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config

INTERVAL: Final = "interval.ms"
MATCH: Final = "match"
CLIENT_METRICS_CONFIGS: Final = {
    INTERVAL: Option(INTERVAL, Type.INT, None, "The interval at which clients push metrics"),
    MATCH: Option(MATCH, Type.LIST, None, "Patterns that select the subscribed clients"),
    "metrics": Option("metrics", Type.LIST, None, "Name prefixes of the requested metrics"),
}
MIN_INTERVAL_MS: Final = 100
MAX_INTERVAL_MS: Final = 3_600_000
MATCH_SELECTORS: Final = frozenset(
    {
        "client_instance_id",
        "client_id",
        "client_software_name",
        "client_software_version",
        "client_source_address",
        "client_source_port",
    }
)


def validate_group(config: Config, name: str, configs: Mapping[str, str]) -> ApiError:
    """Validate a group's complete set of configs against the limits in the broker configuration."""
    if not name:
        return ApiError(ErrorCode.INVALID_REQUEST, "Default group resources are not allowed.")
    for key in configs:
        if key not in GROUP_OPTIONS:
            return _invalid_config(f"Unknown group config name: {key}")
    values = {}
    for option in GROUP_OPTIONS.values():
        text = configs.get(option.name)
        reason = None if text is None else _validate_group_value(option, text)
        if reason is not None:
            return _invalid_config(reason)
        if option.synonyms and option.type is Type.INT:
            values[option.name] = config.int(option.synonyms[0][0]) if text is None else int(text)
    for key, bound in exceeded_bounds(config, configs).items():
        relation = "greater" if bound == BOUNDS[key].minimum else "less"
        return _invalid_config(f"{key} must be {relation} than or equal to {bound}")
    for kind in ("consumer", "share", "streams"):
        session, heartbeat = f"{kind}.session.timeout.ms", f"{kind}.heartbeat.interval.ms"
        if values[session] <= values[heartbeat]:
            return _invalid_config(f"{session} must be greater than {heartbeat}")
    return NO_ERROR


def _validate_group_value(option: Option, text: str) -> str | None:
    if option.name == DEAD_LETTER_TOPIC and text.strip().startswith("__"):
        return f"{option.name} must not start with '__', which is reserved for internal topics"
    if option.name != OFFSET_RESET:
        return validate_value(option, text)
    strategy, _, duration = text.strip().partition(":")
    if strategy == "by_duration":
        try:
            milliseconds(duration)
        except ValueError:
            pass
        else:
            return None
    elif text.strip() in ("earliest", "latest"):
        return None
    return (
        f"Invalid value {text} for configuration {option.name}: Invalid value `{text}` for configuration {option.name}."
        " The value must be either 'earliest', 'latest' or of the format 'by_duration:<PnDTnHnMn.nS>'."
    )


def validate_client_metrics(name: str, configs: Mapping[str, str]) -> ApiError:
    """Validate the complete set of configs of a client metrics subscription."""
    if not name:
        return _invalid_request("Subscription name can't be empty")
    for key, text in configs.items():
        option = CLIENT_METRICS_CONFIGS.get(key)
        if option is None:
            return _invalid_request(f"Unknown client metrics configuration: {key}")
        reason = validate_value(option, text)
        if reason is not None:
            return _invalid_config(reason)
    interval = configs.get(INTERVAL)
    if interval is not None and not MIN_INTERVAL_MS <= int(interval) <= MAX_INTERVAL_MS:
        return _invalid_request(
            f"Invalid value {interval} for {INTERVAL}, interval must be between {MIN_INTERVAL_MS} and"
            f" {MAX_INTERVAL_MS} (1 hour)"
        )
    for pattern in split_list(configs.get(MATCH, "")):
        if not _is_valid_match_pattern(pattern):
            return _invalid_config(f"Illegal client matching pattern: {pattern}")
    return NO_ERROR


def _is_valid_match_pattern(pattern: str) -> bool:
    """Return whether `pattern` has the form `selector=regex` with a known selector and a valid regex."""
    parts = pattern.split("=")
    if len(parts) != 2 or parts[0].strip() not in MATCH_SELECTORS:
        return False
    try:
        re.compile(parts[1].strip())
    except re.error:
        return False
    return True


def _invalid_config(message: str) -> ApiError:
    return ApiError(ErrorCode.INVALID_CONFIG, message)


def _invalid_request(message: str) -> ApiError:
    return ApiError(ErrorCode.INVALID_REQUEST, message)
