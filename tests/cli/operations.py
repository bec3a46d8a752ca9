"""Creates and inspects topics with `blumfeld` commands."""

from __future__ import annotations

import json
import re
import shlex
from typing import Any

from tests.cli.shell import Shell, blumfeld
from tests.helpers.waiting import wait_until

VALUES = [f"order-{number}" for number in range(20)]


def partitions(shell: Shell, topic: str) -> list[dict[str, Any]]:
    return list(shell.json("describe", topic)["partitions"])


def replicas(shell: Shell, topic: str) -> list[list[int]]:
    return [item["replicas"] for item in partitions(shell, topic)]


def create(shell: Shell, topic: str, on: str, count: int = 1) -> None:
    shell("topics", "create", topic, "-p", str(count), "-r", "1")
    wait_until(
        lambda: (
            blumfeld("reassign", "-t", topic, "--replicas", on, "--execute", bootstrap=shell.servers).returncode == 0
        )
    )
    shell("produce", topic, *VALUES)


def consumed(shell: Shell, topic: str) -> list[str]:
    return sorted(shell("consume", topic, "--from-start").split())


def problems(shell: Shell) -> dict[str, dict[str, Any]]:
    done = blumfeld("doctor", shell.servers.split(",")[0], "--timeout", "1", "--json")
    found = {item["check"]: item for item in json.loads(done.stdout) if not item["ok"]}
    assert done.returncode == bool(found)
    return found


def wait_for_problems(shell: Shell, *checks: str) -> dict[str, dict[str, Any]]:
    found: dict[str, dict[str, Any]] = {}

    def match() -> bool:
        found.clear()
        found.update(problems(shell))
        return found.keys() == set(checks)

    wait_until(match)
    return found


def run_suggestion(problem: dict[str, Any]) -> str:
    """Run the last command that the problem suggests, exactly as printed."""
    done = blumfeld(*shlex.split(re.findall(r"`blumfeld ([^`]+)`", problem["cure"])[-1]))
    assert done.returncode == 0, done.stderr
    return done.stderr
