"""The profile, `--set` settings and `--config` path that are saved in a data directory for later starts.

If the user omits these options at a later start, the saved values apply. Falling back to the defaults would be unsafe,
because the default retention could delete old records.

| Scope | File |
|---|---|
| a cluster in `--data DIR` | `DIR/cluster.json` (`node/plan.py`) |
| overrides given with `--node 2` | `DIR/2.settings.json` |
| a node configured by properties | `blumfeld-settings.json` in each of its log directories |

Invariant: saved settings never enable the control port (the HTTP API for tests) at a later start. This holds for
`--set`, the profile and the properties file alike.
"""

from __future__ import annotations

import json
import os
from collections.abc import Container, Iterable, Sequence
from typing import Final, NamedTuple

from blumfeld.config.kafka_config import parse_settings
from blumfeld.config.options import is_known, redact_value
from blumfeld.config.profiles import PROFILES
from blumfeld.node.plan import NodePlan, Plan, PlanError

LOG_DIRECTORY_FILE: Final = "blumfeld-settings.json"
NODE_SUFFIX: Final = ".settings.json"
CONTROL_PORT: Final = "blumfeld.control.port"
NO_FILE: Final = ""
"""The `config_file` value that removes the saved properties file path."""
LINE_PREFIX: Final = "  saved "
"""The prefix of each startup output line that reports saved settings."""


class Settings(NamedTuple):
    """The `--profile`, `--config`, `--set` and `--unset` options that are saved in a data directory.

    None means that the option was not given.
    """

    profile: str | None = None
    config_file: str | None = None
    values: tuple[str, ...] = ()
    """The `--set` settings, as `name=value` strings."""
    unset: tuple[str, ...] = ()

    def without(self, newer: Settings) -> Settings:
        """Return a copy of these saved settings, omitting each setting that `newer` replaces or unsets.

        A setting that opens the control port (the HTTP API for tests) is omitted too, because a later start must not
        inherit it.
        """
        replaced = {*parse_settings(newer.values), *newer.unset}
        values = (text for text in without_names(replaced, self.values) if not _opens_control_port(text))
        return Settings(
            self.profile if newer.profile is None else None,
            self.config_file if newer.config_file is None else None,
            tuple(values),
            tuple(name for name in self.unset if name not in replaced),
        )

    def updated_with(self, newer: Settings) -> Settings:
        """Return these saved settings merged with `newer`, which takes precedence."""
        older = self.without(newer)
        return Settings(
            newer.profile or older.profile,
            older.config_file if newer.config_file is None else newer.config_file,
            (*older.values, *newer.values),
            (*older.unset, *newer.unset),
        )

    def check_config_file(self, directory: str) -> None:
        """Raise PlanError if the properties file whose path is saved in `directory` no longer exists."""
        if self.config_file and not os.path.isfile(self.config_file):
            raise PlanError(
                f"{directory} was last started with --config {self.config_file}, and that file no longer exists. "
                "Without the file, the default retention settings would apply and could delete records. Restore the "
                "file, give its new path with --config, or use --no-config to start without the file"
            )

    def describe(self, scope: str = "") -> list[str]:
        """Format these settings as lines for the startup banner, without sensitive values.

        The value of an unknown property is omitted too, because its name may be that of a misspelled password.
        """
        lines = [f"profile  {self.profile}"] if self.profile else []
        if self.config_file:
            lines.append(f"config  {self.config_file}  (--no-config stops using this file)")
        shown = []
        for name, value in parse_settings(self.values).items():
            if not is_known(name):
                shown.append(f"{name} (unknown property)")
            elif not _opens_control_port(f"{name}={value}"):
                shown.append(f"{name}={redact_value(name, ' '.join(value.split()))}")
        if shown:
            lines.append(f"settings  {'  '.join(shown)}  (--unset NAME removes one)")
        if scope and (removed := [*self.unset, *(["--config"] if self.config_file == NO_FILE else [])]):
            lines.append(f"without  {'  '.join(removed)}")
        return [LINE_PREFIX + scope + line for line in lines]


NO_SETTINGS: Final = Settings()


class SavedSettings(NamedTuple):
    """The settings to save for the next start of a node or cluster, and the files to write them to."""

    settings: Settings
    files: Sequence[tuple[str, Settings]] = ()
    """The settings files to write, as (path, settings) pairs."""
    warnings: Sequence[str] = ()
    are_copies: bool = False
    """Whether all settings files have the same contents. If so, a failed write to one log directory can be ignored."""
    lists_nodes: bool = False
    """Whether the files to write hold per-node overrides, which the cluster's settings do not include."""

    def describe(self) -> list[str]:
        """Return the lines that show the saved settings at start-up, including the overrides of individual nodes."""
        lines = self.settings.describe()
        for path, settings in self.files if self.lists_nodes else ():
            node = os.path.basename(path).removesuffix(NODE_SUFFIX)
            lines += settings.describe(f"for node {node}: ")
        return lines

    def save(self) -> None:
        """Write the settings files and sync them to disk.

        If the files are copies of each other, raise OSError only if every write fails. Otherwise raise OSError if any
        write fails.
        """
        errors = []
        for path, settings in self.files:
            try:
                _write(path, settings)
            except OSError as error:
                errors.append(error)
        if errors and (not self.are_copies or len(errors) == len(self.files)):
            raise errors[0]


def without_names(names: Container[str], values: Iterable[str]) -> tuple[str, ...]:
    """Return the `name=value` strings whose name is not in `names`."""
    return tuple(text for text in values if text.partition("=")[0].strip() not in names)


def _opens_control_port(text: str) -> bool:
    name, _, value = text.partition("=")
    return name.strip() == CONTROL_PORT and value.strip() != "-1"


def of_cluster(plan: Plan) -> Settings:
    """Return the saved settings that apply to all nodes of a cluster. Raises PlanError and OSError."""
    settings = Settings(plan.profile, plan.config_file, (*plan.settings, *plan.address_settings))
    return settings.updated_with(of_node(plan.nodes[0])) if len(plan.nodes) == 1 else settings


def of_data(data: str | None) -> Settings:
    """Return the settings saved in the `--data` directory. Raises PlanError and OSError.

    `data` is either a cluster's data directory or a single log directory.
    """
    if data is None:
        return NO_SETTINGS
    return of_log_directories([data]) if (plan := Plan.find(data)) is None else of_cluster(plan)


def of_node(node: NodePlan) -> Settings:
    """Return the settings that were saved for one node only, which override the cluster-wide settings.

    Raises PlanError and OSError.
    """
    return NO_SETTINGS if node.directory is None else _read(node.directory + NODE_SUFFIX)


def of_log_directories(directories: Iterable[str]) -> Settings:
    """Return the settings saved in a node's log directories. Raises PlanError."""
    for directory in directories:
        try:
            if (planned := _planned_node(directory)) is not None:
                plan, node = planned
                return Settings(plan.profile, plan.config_file, plan.settings).updated_with(of_node(node))
            settings = _read(os.path.join(directory, LOG_DIRECTORY_FILE))
        except OSError:  # the log manager reports a failed directory, and the other directories have copies
            continue
        if any(settings):
            return settings
    return NO_SETTINGS


def files_of_log_directories(
    directories: Sequence[str], settings: Settings, changes: Settings
) -> list[tuple[str, Settings]]:
    """Return the settings files to write for the node that uses these log directories, as (path, settings) pairs.

    A standalone node gets one file in each log directory, and each file holds `settings`. A node that is listed in a
    `cluster.json` gets a single file next to that `cluster.json`. That file holds only the node-specific settings: the
    previously saved ones, updated with `changes`.
    """
    planned = _planned_node(directories[0])
    if planned is not None:
        return [(f"{planned[1].directory}{NODE_SUFFIX}", of_node(planned[1]).updated_with(changes))]
    return [(os.path.join(directory, LOG_DIRECTORY_FILE), settings) for directory in directories]


def _planned_node(directory: str) -> tuple[Plan, NodePlan] | None:
    """Look up a log directory in the `cluster.json` of its parent directory.

    Return the parsed file and the entry of the node that uses the log directory. Return None if there is no such file
    or entry.
    """
    path = os.path.abspath(directory)
    if (plan := Plan.find(os.path.dirname(path))) is None:
        return None
    return next(((plan, node) for node in plan.nodes if node.directory == path), None)


def remaining_overrides(plan: Plan, newer: Settings) -> list[tuple[str, Settings]]:
    """Return the node-specific saved settings that still apply after a change to the cluster-wide settings.

    A node's setting is dropped if the new cluster-wide settings, `newer`, set or unset the same name. The result is a
    list of (path, settings) pairs to save.
    """
    nodes = [(node.directory, of_node(node)) for node in plan.nodes]
    return [(path + NODE_SUFFIX, own.without(newer)) for path, own in nodes if path is not None and own != NO_SETTINGS]


def _read(path: str) -> Settings:
    try:
        with open(path, encoding="utf-8") as file:
            found = json.load(file)
        settings = Settings(found["profile"], found["config_file"], tuple(found["settings"]), tuple(found["unset"]))
        texts = (settings.config_file or "", *settings.values, *settings.unset)
        if settings.profile not in (None, *PROFILES) or not all(isinstance(text, str) for text in texts):
            raise ValueError("unexpected value")
    except (FileNotFoundError, NotADirectoryError):
        return NO_SETTINGS
    except (ValueError, KeyError, TypeError) as error:
        raise PlanError(
            f"cannot read the settings that an earlier start saved in {path} ({type(error).__name__}: {error}). "
            "Restore the file from a backup, or delete it and give --profile, --config and --set again"
        ) from error
    return settings


def _write(path: str, settings: Settings) -> None:
    settings = settings.without(NO_SETTINGS)
    if settings == _read(path):
        return
    from blumfeld.env.disk import RealDisk
    from blumfeld.node.private_files import write_privately

    contents = dict(zip(("profile", "config_file", "settings", "unset"), settings, strict=True))
    write_privately(path, json.dumps(contents, indent=2), sync=True)
    RealDisk().sync_directory(os.path.dirname(os.path.abspath(path)))
