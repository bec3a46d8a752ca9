"""Runs the rows of `table.py`, and checks that no command or option lacks one."""

from __future__ import annotations

import re
import shlex
from functools import cache
from unittest.mock import patch

import click
import pytest
from click.testing import CliRunner

from blumfeld.cli.common.option_rules import parameter_name
from blumfeld.cli.kafka_tools import TOOLS, run_tool
from blumfeld.cli.kafka_tools.common import ToolParser
from blumfeld.cli.main import cli
from blumfeld.testing import Cluster
from tests.cli.changes.scenes import Facts, Scene
from tests.cli.changes.table import OTHER_COMMANDS, REFUSED, SETTINGS, TABLE, WITHOUT_ROWS
from tests.helpers.command_tree import native_commands
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.slow

SELECTOR = re.compile(r"<(?P<option>--\S+ |)(?P<value>\S+)\|(?P<second>\S+)>")
ROWS = [(scene, line) for scene, rows in TABLE.items() for line in rows]


@pytest.fixture(scope="module")
def single(tmp_path_factory):
    data = tmp_path_factory.mktemp("single") / "data"
    assert CliRunner().invoke(cli, ["format", "--data", str(data), "--release-version", "4.2"]).exit_code == 0
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    config = {"authorizer.class.name": authorizer, "super.users": "User:ANONYMOUS"}
    with Cluster(data=data, profile="test", config=config) as cluster:
        cluster.snapshot("empty")
        yield cluster, data


@pytest.fixture(scope="module")
def trio(tmp_path_factory):
    data = tmp_path_factory.mktemp("trio") / "data"
    with Cluster(3, data=data, profile="test") as cluster:
        cluster.reset()
        cluster.snapshot("empty")
        yield cluster, data


@pytest.fixture(scope="module")
def stopped_single(tmp_path_factory):
    data = tmp_path_factory.mktemp("stopped") / "data"
    with Cluster(data=data) as cluster:
        for topic in ("a", "b", "ab"):
            cluster.kafka.produce(cluster.kafka.topic(topic), "x")
    for log in list(data.glob("1/[ab]*-0")):
        log.rename(f"{log}.{'0' * 32}-stray")
    return data


@pytest.fixture(scope="module")
def stopped_trio(tmp_path_factory):
    data = tmp_path_factory.mktemp("stopped") / "data"
    with Cluster(3, data=data):
        return data


@pytest.fixture(scope="module")
def scene_of(request):
    return cache(lambda kind: kind(request.getfixturevalue))


def changes_between(before: Facts, after: Facts) -> set[str]:
    """Return the differences in the notation of the table."""
    removed = before.keys() - after.keys()
    changes = {f"-{name}" for name in removed if " " not in name or name.split()[0] not in removed}
    return changes | {f"{name}={value}" if value else f"+{name}" for name, value in after.items() - before.items()}


def expected_changes(text: str, value: str = "", position: int = 0) -> set[str]:
    text = re.sub(r"\{(.*?)}", lambda found: found[1].split("|")[position] if found[1] else value, text)
    return set(filter(None, text.split(", ")))


class Trial:
    """Runs variants of one row, each from the row's initial state."""

    def __init__(self, scene: Scene, preparation: str) -> None:
        self._scene, self._preparation = scene, preparation
        self._before: Facts | None = None

    def check(self, line: str, expected: set[str], *, may_be_refused: bool = False) -> None:
        """Assert that a command makes exactly the expected changes, or that it fails and changes nothing."""
        scene = self._scene
        if self._before is None:
            scene.prepare(self._preparation)
            self._before = scene.facts()
        before = self._before
        result = scene.run(line)
        if expected == {REFUSED} or (may_be_refused and result.exit_code):
            assert result.exit_code in (1, 2), f"{line}\n{result.output}"
            expected = set()
        else:
            assert result.exit_code == 0, f"{line}\n{result.output}"
        wait_until(
            lambda: changes_between(before, scene.facts()) == expected,
            f"`{line}` has changed exactly {expected}",
            details=lambda: f"It changed {changes_between(before, scene.facts())}\n{result.output}",
        )
        if expected:
            self._before = None


@pytest.mark.parametrize(("kind", "row"), ROWS, ids=[line for _, line in ROWS])
def test_command_changes_only_what_it_selects(scene_of, kind: type[Scene], row: str) -> None:
    preparation, _, marked = row.rpartition(" && ")
    trial, text = Trial(scene_of(kind), preparation), TABLE[kind][row]
    line = SELECTOR.sub(r"\g<option>\g<value>", marked)
    selector = SELECTOR.search(marked)
    expected = expected_changes(text, selector["value"] if selector else "")
    if "--execute" in line and text != REFUSED:
        trial.check(line.replace(" --execute", ""), set())
    if selector:
        trial.check(SELECTOR.sub(r"\g<option>''", marked), set(), may_be_refused=True)
        repeated = SELECTOR.sub(r"\g<option>\g<second> \g<option>\g<value>", marked)
        trial.check(repeated, expected | expected_changes(text, selector["second"], 1), may_be_refused=True)
    trial.check(line, expected)


def parameters_of(command: str) -> dict[str, bool]:
    """Return whether each option of a command takes a value. A positional argument has an empty name."""
    if command in TOOLS:
        with (
            patch.object(ToolParser, "parse", autospec=True, side_effect=SystemExit) as parse,
            pytest.raises(SystemExit),
        ):
            run_tool(command, [])
        actions = parse.call_args.args[0]._actions
        return {next(name for name in each.option_strings if name[1] == "-"): each.nargs != 0 for each in actions}
    commands = dict(native_commands())
    for_a_start = {each.name for each in commands["up"].params} if command in ("clone", "config") else set()
    return {
        parameter_name(each) if isinstance(each, click.Option) else "": not getattr(each, "is_flag", False)
        for each in commands[command].params
        if each.name not in for_a_start
    }


def listed(table: dict[str, str], command: str) -> list[str]:
    return " ".join(table.get(key, "") for key in ("*", command, command.split()[0])).split()


def test_every_option_of_a_changing_command_has_a_row() -> None:
    commands = {*dict(native_commands()), *TOOLS}
    others = set(", ".join(OTHER_COMMANDS.values()).split(", "))
    assert others <= commands
    all_lines = [row.rpartition(" && ")[2] for _, row in ROWS]
    missing = []
    for command in sorted(commands - others):
        lines = " ".join(line for line in all_lines if line.startswith(f"{command} "))
        assert lines, f"Add rows for `{command}`, or list it in OTHER_COMMANDS"
        selectors = {found["option"].strip() for found in SELECTOR.finditer(lines)}
        for name, takes_value in parameters_of(command).items():
            selects = takes_value and name not in listed(SETTINGS, command)
            if name not in (*(selectors if selects else shlex.split(lines)), *listed(WITHOUT_ROWS, command)):
                missing.append(f"{command} {name or 'ARGUMENT'}")
    assert not missing, f"Add rows to table.py for {', '.join(missing)}"
