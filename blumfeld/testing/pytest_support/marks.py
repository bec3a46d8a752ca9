"""Read the `kafka` mark of a test and the options that it overrides."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from datetime import timedelta
from typing import Any, Final

import pytest

from blumfeld.testing.helpers.enums import without_enums
from blumfeld.testing.helpers.notices import note_each_test
from blumfeld.testing.isolation import MODES, TOPICS
from blumfeld.testing.pytest_support import options

MARKS: Final = ("kafka", "blumfeld")
ISOLATION: Final = "isolation"
QUIET: Final = "quiet"
IGNORED_QUIET: Final = (
    "Blumfeld ignored its mark kafka(quiet=…), because the project registers a mark of that name. To apply it, write "
    "@pytest.mark.blumfeld, or set the ini option kafka_quiet, which may be 0."
)
_TEST_SETTINGS: Final = frozenset({ISOLATION, QUIET})
"""The arguments of a mark that select no cluster."""
POSITIONAL: Final = "*"
"""The dictionary key that holds the positional arguments of a `kafka` mark, which are invalid."""
IS_APPLIED: Final = pytest.StashKey[bool]()
"""The stash key that is present once a fixture has asked for the cluster of the test's mark."""


def cluster_arguments(item: pytest.Item) -> dict[str, Any] | None:
    """Return the `Cluster` arguments that a test's `kafka` marks specify, or None if they specify none.

    If several marks specify arguments, only the mark closest to the test is used.
    """
    for mark in _marks(item):
        if mark.args:  # reported only when the cluster is needed, because the mark may belong to another plugin
            return {POSITIONAL: mark.args}
        if found := {name: value for name, value in mark.kwargs.items() if name not in _TEST_SETTINGS}:
            return found
    return None


def note_dropped_arguments(item: pytest.Item) -> None:
    """Add a note for what a test's marks ask for but do not get."""
    from blumfeld.testing.helpers.arguments import configs

    with suppress(TypeError, ValueError):  # `Cluster` reports invalid arguments
        if names := ", ".join(sorted(set(_dropped_arguments(item)))):
            note_each_test(
                f"@pytest.mark.kafka: another mark replaces the one that sets {names}, because marks are not merged; "
                "give one mark all the arguments"
            )
        configs((cluster_arguments(item) or {}).get("config"))  # notes a rounded time, also if the cluster is shared


def _dropped_arguments(item: pytest.Item) -> Iterator[str]:
    """Yield the arguments and properties of a test's marks that do not apply.

    A mark on a closer node, such as a method in a marked class, that names the same argument overrides it on purpose.
    """
    own = list(_marks(item))
    if len(own) < 2:
        return
    from blumfeld.testing.cluster import Cluster

    defaults = {name: each.default for name, each in inspect.signature(Cluster).parameters.items()}
    defaults |= {"brokers": 1, "requests": True}
    nodes = {id(mark): node for node, mark in item.iter_markers_with_node()}
    for mark in own:
        for name, value in without_enums(mark.kwargs).items():
            if name in _TEST_SETTINGS:
                used = next(each for each in own if name in each.kwargs)
            else:
                used = next(each for each in own if each.kwargs.keys() - _TEST_SETTINGS)
            wanted, applied = {name: value}, without_enums(used.kwargs)
            is_closer = nodes[id(used)] is not nodes[id(mark)]
            clears_config = "config" in applied and not applied["config"]
            if name == "config" and not clears_config:
                wanted, applied = dict(value or {}), dict(applied.get("config", {}))
            for key, each in wanted.items():
                if each != applied.get(key, defaults.get(key)) and not (is_closer and key in applied):
                    yield key


def selects_cluster(item: pytest.Item) -> bool:
    """Return whether a test's `kafka` mark has arguments that `Cluster` accepts."""
    return cluster_arguments(item) is not None and any(map(_has_cluster_arguments, _marks(item)))


def warn_about_unknown_properties(item: pytest.Item, arguments: dict[str, Any]) -> None:
    """Issue a pytest warning for each name in a mark's `config` that is not a broker property."""
    for text in unknown_property_warnings(arguments, "@pytest.mark.kafka"):
        item.warn(pytest.PytestWarning(text))


def unknown_property_warnings(arguments: dict[str, Any], source: str) -> Iterator[str]:
    """Yield a warning for each name in the `config` of `Cluster` arguments that is not a broker property."""
    from blumfeld.config.kafka_config import unknown_property_warning
    from blumfeld.config.options import BROKER_OPTIONS, is_known

    config = without_enums(arguments.get("config"))
    for name in config if isinstance(config, Mapping) else ():  # `Cluster` rejects other types
        if isinstance(name, str) and name not in BROKER_OPTIONS and not is_known(name):
            yield unknown_property_warning(name, source)


def cluster_key(arguments: dict[str, Any] | None) -> str:
    """Return a key that identifies a test's `Cluster` arguments. Tests with equal keys share a cluster.

    The key is empty for tests that use the session's default broker.
    """
    return repr(sorted(arguments.items())) if arguments else ""


def isolation(item: pytest.Item) -> object:
    """Return a test's `kafka_isolation` setting, from its closest `kafka` mark or else from the ini file.

    A value from a mark is not validated.
    """
    levels = (mark.kwargs[ISOLATION] for mark in _marks(item) if ISOLATION in mark.kwargs)
    return without_enums(next(levels, default_isolation(item.config)))


def default_isolation(config: pytest.Config) -> str:
    """Return the `kafka_isolation` setting from pytest's ini file."""
    return str(next(filter(None, options.ini_values(config, "_isolation")), TOPICS))


def quiet_s(item: pytest.Item) -> float | None:
    """Return the `quiet` of the closest mark that has one, or else `kafka_quiet`. Raises TypeError or ValueError."""
    given = next((mark.kwargs[QUIET] for mark in _marks(item) if QUIET in mark.kwargs), None)
    return _default_quiet_s(item.config) if given is None else _duration("@pytest.mark.kafka: quiet", given)


def has_ignored_quiet(item: pytest.Item) -> bool:
    """Return whether a test has a valid `kafka` mark with `quiet` that counts as the project's own."""
    valid = (mark for mark in item.iter_markers(MARKS[0]) if QUIET in mark.kwargs and _has_cluster_arguments(mark))
    return any(mark not in _marks(item) for mark in valid)


def _default_quiet_s(config: pytest.Config) -> float | None:
    """Return the `kafka_quiet` setting from pytest's ini file, or None if it is not set."""
    try:
        given = next((value for value in options.ini_values(config, "_quiet") if value not in (None, "")), None)
        return None if given is None else _duration("the value", float(given))
    except (TypeError, ValueError, pytest.UsageError) as error:
        raise ValueError(f"kafka_quiet: expected a number of seconds, such as 0.2: {error}") from None


def _duration(label: str, given: object) -> float:
    from blumfeld.testing.helpers.arguments import duration

    return duration(label, given)


def own_marks(item: pytest.Item, pattern: str, is_valid: Callable[[pytest.Mark], bool]) -> Iterator[pytest.Mark]:
    """Yield a test's marks whose name is `pattern` with either prefix, closest first.

    If the project also registers the short name, a mark whose arguments are invalid for this plugin is the project's.
    """
    short, long = map(pattern.format, MARKS)
    for mark in item.iter_markers():
        if mark.name == short:
            names = [line.partition(":")[0].partition("(")[0].strip() for line in item.config.getini("markers")]
            if names.count(short) < 2 or is_valid(mark):
                yield mark
        elif mark.name == long:
            yield mark


def _has_cluster_arguments(mark: pytest.Mark) -> bool:
    names = mark.kwargs.keys() - _TEST_SETTINGS
    if names:
        from blumfeld.testing.cluster import Cluster

        names -= inspect.signature(Cluster).parameters.keys()
    is_time = type(mark.kwargs.get(QUIET, 0)) in (int, float, timedelta)
    return not (mark.args or names) and is_time and without_enums(mark.kwargs.get(ISOLATION, TOPICS)) in MODES


def _marks(item: pytest.Item) -> Iterator[pytest.Mark]:
    def is_own(mark: pytest.Mark) -> bool:
        with suppress(ValueError):  # `quiet_s` reports an invalid option
            if QUIET in mark.kwargs and _default_quiet_s(item.config) is None:
                return False  # a project's own mark can have that argument
        return _has_cluster_arguments(mark)

    return own_marks(item, "{}", is_own)
