"""Read the settings of chaos mode from pytest's options, ini file and marks, and from environment variables.

The selected faults come from the first of these that names any: the closest mark, the option, the variable and the ini
file. The exemptions from all of them apply.
"""

from __future__ import annotations

import os
from typing import Any, Final

import pytest

from blumfeld.checks.chaos.chaos import HELP, LIST_VARIABLES, RANDOM, SEED_VARIABLE, is_seed, parse_seed
from blumfeld.control.evidence.chaos_plan import ChaosPlan, split
from blumfeld.testing.pytest_support import options
from blumfeld.testing.pytest_support.marks import MARKS, own_marks

OPTIONS: Final[dict[str, dict[str, Any]]] = {
    "-chaos": {
        "nargs": "?",
        "const": RANDOM,
        "metavar": "SEED",
        "help": "Run the tests under faults that a correct Kafka application must survive. The default seed is random.",
    },
    **{f"-chaos-{name}": {"action": "append", "metavar": "LIST", "help": HELP[name]} for name in LIST_VARIABLES},
    "-chaos-shrink": {"action": "store_true", "help": HELP["shrink"]},
    "-chaos-log": {"metavar": "FILE", "help": HELP["log"]},
}
"""The command-line options, by the suffix that follows `--kafka` or `--blumfeld`."""
WORKER_SEED: Final = "blumfeld_chaos_seed"
_SHARED_SETTINGS: Final = ("faults", "exempt")
"""The settings that the ini file and the marks can also have."""
INI_OPTIONS: Final = {f"_chaos_{name}": {"help": HELP[name], "type": "linelist"} for name in _SHARED_SETTINGS}


def add_marks(config: pytest.Config) -> None:
    """Declare the marks that restrict or disable chaos mode for a test."""
    for prefix in MARKS:
        config.addinivalue_line("markers", f"no_{prefix}_chaos: Run this test without the faults of --kafka-chaos.")
        config.addinivalue_line(
            "markers",
            f"{prefix}_chaos(faults='retries', exempt='client:ID'): Choose the faults of --kafka-chaos for this test.",
        )


def separate_paths(args: list[str], option: str) -> None:
    """Rewrite a bare `option`, such as `--kafka-chaos`, in `args` to `--kafka-chaos=random`.

    Otherwise pytest would parse a test path after the option as the seed.
    """
    for index, (argument, following) in enumerate(zip(args, [*args[1:], ""], strict=False)):
        if argument == option and (not is_seed(following) or os.path.exists(following)):
            args[index] = f"{argument}={RANDOM}"


def is_on_command_line(config: pytest.Config) -> bool:
    """Return whether any chaos option was given. Each of them switches chaos mode on."""
    values = (getattr(config.option, f"blumfeld{suffix}".replace("-", "_")) for suffix in OPTIONS)
    return any(value not in (None, False) for value in values)


def session_plan(config: pytest.Config) -> ChaosPlan | None:
    """Return the session's chaos settings, or None if chaos mode is off. Raises `pytest.UsageError`."""
    source, given = "--kafka-chaos", config.option.blumfeld_chaos
    if given is None:
        source, given = SEED_VARIABLE, os.environ.get(SEED_VARIABLE) or None
    if given is None and not is_on_command_line(config):
        return None
    try:
        seed = parse_seed(RANDOM if given is None else given)
    except ValueError as error:
        hint = "" if source == SEED_VARIABLE else "; write --kafka-chaos=SEED, or put test paths before the option"
        raise pytest.UsageError(f"{source}: {error}{hint}") from error

    def sources(name: str) -> list[tuple[str, ...]]:
        in_file = options.ini_values(config, f"_chaos_{name}")[::-1] if name in _SHARED_SETTINGS else []
        found = getattr(config.option, f"blumfeld_chaos_{name}"), os.environ.get(LIST_VARIABLES[name]), *in_file
        return [items for items in map(split, found) if items]

    try:
        return ChaosPlan.parse(
            getattr(config, "workerinput", {}).get(WORKER_SEED, seed),
            next(iter(sources("faults")), None),
            [pattern for patterns in sources("exempt") for pattern in patterns],
            next(iter(sources("replay")), None),
        )
    except ValueError as error:
        raise pytest.UsageError(str(error)) from error


def plan_for_test(plan: ChaosPlan, item: pytest.Item) -> ChaosPlan | None:
    """Apply a test's marks to the session's settings. Return None if the test opts out.

    Raises ValueError if a mark is invalid.
    """
    if any(item.get_closest_marker(f"no_{prefix}_chaos") for prefix in MARKS):
        return None
    faults: tuple[str, ...] = ()
    exempt = plan.exempt
    for mark in own_marks(item, "{}_chaos", _is_valid):
        if not _is_valid(mark):
            raise ValueError("only the keyword arguments `faults` and `exempt` are accepted")
        faults = faults or split(mark.kwargs.get("faults"))
        exempt += split(mark.kwargs.get("exempt"))
    return ChaosPlan.parse(plan.seed, faults or plan.faults, exempt, plan.lists().get("replay"))


def _is_valid(mark: pytest.Mark) -> bool:
    return not (mark.args or mark.kwargs.keys() - _SHARED_SETTINGS)
