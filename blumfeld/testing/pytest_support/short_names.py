"""Register `kafka` and `kafka_*` as short names for the pytest fixtures, unless another plugin uses those names.

The `blumfeld` and `blumfeld_*` names are always available. A conftest can override a fixture under its short name. The
fixtures that depend on it then use the override, whether a test requests them as `kafka_*` or as `blumfeld_*`.
"""

from __future__ import annotations

from types import ModuleType
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

import pytest

if TYPE_CHECKING:
    from collections.abc import Iterator

T = TypeVar("T")

LONG: Final = "blumfeld"
SHORT: Final = "kafka"
PLUGIN: Final = "blumfeld-kafka-names"


def register(config: pytest.Config, own_plugin: ModuleType) -> None:
    """Add a `kafka` or `kafka_*` alias for each of the plugin's `blumfeld` and `blumfeld_*` fixtures.

    An alias is skipped if another plugin has a fixture with that name.
    """
    others = (plugin for plugin in config.pluginmanager.get_plugins() if plugin is not own_plugin)
    taken = {name for plugin in others for name, _, _ in _fixtures(plugin)}
    names = ModuleType(PLUGIN)
    for long, scope, docstring in _fixtures(own_plugin):
        short = long.replace(LONG, SHORT, 1)
        if long.startswith(LONG) and short not in taken:
            setattr(names, short, _alias(long, short, scope, docstring))
    config.pluginmanager.register(names, PLUGIN)


def is_own_fixture(name: str) -> bool:
    """Return whether a fixture name starts with one of this plugin's prefixes, `blumfeld` and `kafka`."""
    return name.startswith((LONG, SHORT))


def fixture_value(request: pytest.FixtureRequest, long: str, kind: type[T]) -> T:
    """Return a fixture's value.

    If the fixture has a registered `kafka` or `kafka_*` alias, the lookup uses the alias, so that conftest overrides
    apply. A fixture that has another type than `kind`, or too narrow a scope, is the project's own and not an override.
    """
    short = long.replace(LONG, SHORT, 1)
    if hasattr(request.config.pluginmanager.get_plugin(PLUGIN), short):
        try:
            if isinstance(value := request.getfixturevalue(short), kind):
                return value
        except pytest.fail.Exception as error:
            if not str(error).startswith("ScopeMismatch"):
                raise
    return cast("T", request.getfixturevalue(long))


def _alias(long: str, short: str, scope: Any, docstring: str | None) -> object:
    def alias(request: pytest.FixtureRequest) -> Any:
        return request.getfixturevalue(long)

    alias.__doc__ = docstring
    return pytest.fixture(scope=scope, name=short)(alias)


def _fixtures(plugin: object) -> Iterator[tuple[str, Any, str | None]]:
    """Yield the name, scope and docstring of each fixture of a plugin module. Conftest modules are skipped."""
    if not isinstance(plugin, ModuleType) or str(getattr(plugin, "__file__", "")).endswith("conftest.py"):
        return
    for name, found in vars(plugin).items():
        for mark in ("_fixture_function_marker", "_pytestfixturefunction"):  # pytest 8.4 and later, then older versions
            marker = getattr(found, mark, None) if callable(found) else None
            if marker is not None:
                yield marker.name or name, marker.scope, found.__doc__
