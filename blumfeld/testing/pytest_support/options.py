"""Add the plugin's command-line and ini options under a long name, and under a short name if that is free.

A project's own option always wins. The short names, such as `--kafka` and `kafka_isolation`, are therefore added only
after the initial conftests have loaded, and are given up to a conftest that pytest loads during collection. The plugin
reads only the `blumfeld*` destinations, so it never acts on a project's option.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from typing import Any, Final, TypeAlias

import pytest

from blumfeld.testing.pytest_support.short_names import LONG, SHORT

Table: TypeAlias = Mapping[str, Mapping[str, Any]]
"""The arguments of `addoption` or `addini`, by the suffix that follows `kafka` or `blumfeld`."""

_SHORT_ATTRIBUTES: Final = {"kafka": "blumfeld", "seeds": "blumfeld_seeds"}
"""The attributes of `config.option` that a project can read, unless it defines them, and their sources."""


def name(prefix: str, suffix: str) -> str:
    """Return the name of a command-line option."""
    return "--seeds" if (prefix, suffix) == (SHORT, "-seeds") else f"--{prefix}{suffix}"


def add(parser: pytest.Parser, prefix: str, command_line: Table, ini: Table) -> None:
    """Add the options with this prefix, except those whose name is taken."""
    taken = _taken(parser)
    for suffix, attributes in command_line.items():
        if name(prefix, suffix) not in taken:
            destination = f"{LONG}{suffix}".replace("-", "_")
            parser.getgroup(LONG).addoption(name(prefix, suffix), dest=destination, **attributes)
    for suffix, attributes in ini.items():
        if prefix + suffix not in parser._inidict:
            parser.addini(prefix + suffix, **attributes)


def without_short_options(parser: pytest.Parser, args: Sequence[str], command_line: Table) -> list[str]:
    """Remove the values of undefined short options, which pytest would take for paths while it looks for conftests.

    A directory or Python file stays, because it can follow a project's flag of the same name.
    """
    with_value = {name(SHORT, suffix) for suffix, attributes in command_line.items() if "metavar" in attributes}
    with_value -= _taken(parser)
    return [
        word
        for previous, word in zip(["", *args], args, strict=False)
        if previous not in with_value or word.startswith("-") or is_test_path(word)
    ]


def is_test_path(word: str) -> bool:
    """Return whether a word of the command line is a directory, a Python file or a test in one."""
    return os.path.isdir(word) or word.partition("::")[0].endswith(".py")


def ini_values(config: pytest.Config, suffix: str) -> list[Any]:
    """Return the values of an ini option under its long name and, unless the project defines that, its short name."""
    declared = config._parser._inidict
    return [
        config.getini(key) for key in (LONG + suffix, SHORT + suffix) if declared.get(key) == declared[LONG + suffix]
    ]


def is_own(parser: pytest.Parser, spelling: str) -> bool:
    """Return whether the command-line option with this name is the plugin's."""
    return all(option.dest.startswith(LONG) for option in _options(parser) if spelling in option.names())


def respell(config: pytest.Config, text: str) -> str:
    """Replace `--kafka` with `--blumfeld` in a message if the project defines one of the short options."""
    names = (option.dest.replace(LONG, SHORT, 1).replace("_", "-") for option in config._parser.getgroup(LONG).options)
    is_taken = not all(is_own(config._parser, f"--{short}") for short in names)
    return text.replace(f"--{SHORT}", f"--{LONG}") if is_taken else text


class ShortOptions:
    """The pytest plugin that gives up the short options to the conftests that are loaded during collection."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._attributes = {key for key in _SHORT_ATTRIBUTES if not hasattr(config.option, key)}
        for key in self._attributes:
            setattr(config.option, key, getattr(config.option, _SHORT_ATTRIBUTES[key]))

    def pytest_sessionstart(self) -> None:
        """Free the names, because pytest 9 rejects a second option with the same name even after parsing."""
        parser = self._config._parser
        actions = getattr(getattr(parser, "optparser", None), "_option_string_actions", {})
        for option in parser.getgroup(LONG).options:
            if not option.names()[0].startswith(f"--{LONG}"):
                actions.pop(option.names()[0], None)

    def pytest_plugin_registered(self) -> None:
        """Apply the default of a project's option. Pytest applies it only if the attribute does not exist."""
        for option in _options(self._config._parser):
            if option.dest in self._attributes:
                self._attributes.remove(option.dest)
                setattr(self._config.option, option.dest, getattr(option, "default", None))


def _taken(parser: pytest.Parser) -> set[str]:
    return {spelling for option in _options(parser) for spelling in option.names()}


def _options(parser: pytest.Parser) -> list[Any]:
    return [option for group in (*parser._groups, parser._anonymous) for option in group.options]
