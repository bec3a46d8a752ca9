"""Register `kafka` and `kafka_*` as short names for the pytest fixtures, unless another plugin uses those names.

The `blumfeld` and `blumfeld_*` names are always available. A conftest can override a fixture under its short name. The
fixtures that depend on it then use the override, whether a test requests them as `kafka_*` or as `blumfeld_*`.
"""

from __future__ import annotations

from types import ModuleType
from typing import TYPE_CHECKING, Any, Final

import pytest

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

LONG: Final = "blumfeld"
SHORT: Final = "kafka"
PLUGIN: Final = "blumfeld-kafka-names"
_IS_OVERRIDE: Final[dict[str, Callable[[Any], bool]]] = {  # an override may be a wrapper instead of a subclass
    "blumfeld": lambda value: callable(getattr(value, "topic", None)) and type(value).__module__ != "unittest.mock",
    "blumfeld_broker": lambda value: (
        hasattr(type(value), "bootstrap_servers")  # a stopped cluster's property raises
        or isinstance(getattr(value, "bootstrap_servers", None), str)
    ),
    "blumfeld_bootstrap_servers": lambda value: isinstance(value, str),
}


def register(config: pytest.Config, own_plugin: ModuleType) -> None:
    """Add a `kafka` or `kafka_*` alias for each of the plugin's `blumfeld` and `blumfeld_*` fixtures.

    An alias is skipped if another plugin module has a fixture with that name. A plugin object keeps only
    `kafka_session`, because suites for releases before 0.8.0 can rely on getting Blumfeld's other fixtures.
    """
    others = (plugin for plugin in config.pluginmanager.get_plugins() if plugin is not own_plugin)
    defined = ((plugin, name) for plugin in others for name, _, _ in _fixtures(plugin))
    taken = {name for plugin, name in defined if isinstance(plugin, ModuleType) or name == "kafka_session"}
    names = ModuleType(PLUGIN)
    for long, scope, docstring in _fixtures(own_plugin):
        short = long.replace(LONG, SHORT, 1)
        if long.startswith(LONG) and short not in taken:
            setattr(names, short, _alias(long, short, scope, docstring))
    config.pluginmanager.register(names, PLUGIN)


def is_own_fixture(name: str) -> bool:
    """Return whether a fixture name starts with one of this plugin's prefixes, `blumfeld` and `kafka`."""
    return name.startswith((LONG, SHORT))


def is_own_definition(fixture: Any) -> bool:
    """Return whether a fixture definition is this plugin's, and not a project's of the same name."""
    return getattr(fixture.func, "__module__", None) in (__name__, "blumfeld.testing.plugin")


def requested(item: pytest.Item, *, autouse: bool) -> set[str]:
    """Return the long names of this plugin's fixtures that a test declares, directly or through other fixtures."""
    info = getattr(item, "_fixtureinfo", None)
    if info is None:
        return set()
    used = [name for mark in item.iter_markers("usefixtures") for name in mark.args]
    pending = list(info.initialnames) if autouse else [*info.argnames, *used]
    unvisited, found = dict(info.name2fixturedefs), set()
    while pending:
        name = pending.pop()
        for fixture in reversed(unvisited.pop(name, ())):
            if is_own_definition(fixture):
                found.add(name.replace(SHORT, LONG, 1))
            pending += fixture.argnames
            if name not in fixture.argnames:  # it does not use the fixture that it overrides
                break
    return found


def fixture_value(request: pytest.FixtureRequest, long: str) -> Any:
    """Return a fixture's value.

    If the fixture has a registered `kafka` or `kafka_*` alias, the lookup uses the alias, so that conftest overrides
    apply. A fixture that lacks the interface, or has too narrow a scope, is the project's own and not an override.
    """
    short = long.replace(LONG, SHORT, 1)
    if hasattr(request.config.pluginmanager.get_plugin(PLUGIN), short):
        try:
            if _IS_OVERRIDE[long](value := request.getfixturevalue(short)):
                return value
        except pytest.fail.Exception as error:
            if not str(error).startswith("ScopeMismatch"):
                raise
    return request.getfixturevalue(long)


def address_of(name: str, value: Any) -> str | None:
    """Return the bootstrap servers in a fixture's value, or None if it is a project's fixture of another kind."""
    is_override = _IS_OVERRIDE.get(name.replace(SHORT, LONG, 1))
    if is_override is not None and not is_override(value):
        return None
    try:
        address = value if name.endswith("_bootstrap_servers") else value.bootstrap_servers
    except (AttributeError, RuntimeError):  # a cluster that is not started has no address
        return None
    return address if isinstance(address, str) else None


def _alias(long: str, short: str, scope: Any, docstring: str | None) -> object:
    def alias(request: pytest.FixtureRequest) -> Any:
        return request.getfixturevalue(long)

    alias.__doc__ = docstring
    return pytest.fixture(scope=scope, name=short)(alias)


def _fixtures(plugin: object) -> Iterator[tuple[str, Any, str | None]]:
    """Yield the name, scope and docstring of each fixture of a plugin. Conftest modules are skipped."""
    if isinstance(plugin, ModuleType) and str(getattr(plugin, "__file__", "")).endswith("conftest.py"):
        return
    namespaces = [plugin] if isinstance(plugin, ModuleType) else type(plugin).__mro__
    for name, found in (item for namespace in namespaces for item in vars(namespace).items()):
        for mark in ("_fixture_function_marker", "_pytestfixturefunction"):  # pytest 8.4 and later, then older versions
            marker = getattr(found, mark, None) if callable(found) else None
            if marker is not None:
                yield marker.name or name, marker.scope, found.__doc__
