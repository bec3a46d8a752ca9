"""Runs `blumfeld crash-test` on a small service in each of six frameworks, and compares the findings with FRAMEWORKS.

Each directory has a `default` and a `fixed` service. They are built in ~/.cache/blumfeld-frameworks, which also keeps
the last report of each. docs/reference/frameworks.md explains the findings. The recipes of recipes.py run afterwards.
"""

from __future__ import annotations

import argparse
import json
import shlex
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from blumfeld.checks.crash.inputs import ODDITIES
from tests.frameworks.recipes import BUILD_TIMEOUT_S, RECIPES, check_recipe
from tests.interop.java import QUICK

SOURCES = Path(__file__).parent
CACHE = Path.home() / ".cache" / "blumfeld-frameworks"
VARIANTS = ("default", "fixed")


@dataclass(frozen=True)
class Toolchain:
    """The commands that build both services of a framework, and the command that starts one."""

    build: tuple[str, ...]
    start: str


PYTHON = Toolchain(
    (f"{shlex.quote(sys.executable)} -m venv venv", "venv/bin/python -m pip install --quiet -r requirements.txt"),
    "venv/bin/python {variant}.py",
)
JAVA = Toolchain(
    (
        "mvn -q -B dependency:copy-dependencies -DoutputDirectory=lib",
        "javac -cp lib/* -d . Default.java Fixed.java",
    ),
    f"java {shlex.join(QUICK)} -cp .:lib/* billing.{{Variant}}",
)
NODE = Toolchain(("npm install --no-audit --no-fund --ignore-scripts", "node_modules/.bin/tsc"), "node {variant}.js")
GO = Toolchain(("go build -buildvcs=false -o bin/ ./...",), "bin/{variant}")


@dataclass(frozen=True)
class Framework:
    """A framework and the findings of its default service. Its fixed service has none.

    Attributes:
        findings: The findings of every run, as `scenario:kind`.
        races: The findings that appear only if the fault comes before a write that the service does not wait for.
        options: Further options of `blumfeld crash-test`.
    """

    toolchain: Toolchain
    findings: tuple[str, ...]
    races: tuple[str, ...] = ()
    options: tuple[str, ...] = ()


LOST_OUTPUT = ("hold-output:lost", "retry-output:lost", "reject-output:lost")
LOST_AT_KILL = ("kill-before-commit:lost", "kill-after-commit:lost")
FRAMEWORKS = {  # the slowest come first
    "kafka-streams": Framework(JAVA, ("tombstone:stuck",)),
    # On a busy machine, Spring Boot takes more than the default 30 s to start.
    "spring-kafka": Framework(
        JAVA, LOST_OUTPUT, races=(*LOST_AT_KILL, "sigterm:lost", "second-instance:lost"), options=("--timeout", "60")
    ),
    "quix-streams": Framework(PYTHON, ("tombstone:stuck",)),
    "nestjs": Framework(
        NODE, (*LOST_OUTPUT, "sigterm:lost", "tombstone:stuck"), races=(*LOST_AT_KILL, "second-instance:lost")
    ),
    "watermill": Framework(GO, ("tombstone:stuck",)),
    "faststream": Framework(PYTHON, LOST_OUTPUT, races=("second-instance:lost",)),
}


def build(name: str) -> None:
    """Copy the services of a framework into the cache and build them there, or exit with the cause."""
    shutil.copytree(SOURCES / name, CACHE / name, dirs_exist_ok=True)
    for command in FRAMEWORKS[name].toolchain.build:
        try:
            subprocess.run(shlex.split(command), cwd=CACHE / name, timeout=BUILD_TIMEOUT_S, check=True)
        except (OSError, subprocess.SubprocessError) as error:
            sys.exit(f"Cannot build {name} in {CACHE / name}: {error}")


def check(name: str, variant: str) -> bool:
    """Run the crash test of one service, print its result, and return whether that result is the expected one."""
    framework = FRAMEWORKS[name]
    expected, races = (set(framework.findings), set(framework.races)) if variant == "default" else (set(), set())
    command = [sys.executable, "-m", "blumfeld", "crash-test", "--json", "--input", f"orders={SOURCES}/orders.jsonl"]
    service = shlex.split(framework.toolchain.start.format(variant=variant, Variant=variant.title()))
    command += [*framework.options, "--", *service]
    log, report_file, began_s = CACHE / name / f"{variant}.log", CACHE / name / f"{variant}.json", time.monotonic()
    with log.open("w") as progress, report_file.open("w") as output:
        code = subprocess.run(command, cwd=CACHE / name, stdout=output, stderr=progress, check=False).returncode
    if code not in (0, 3):
        print(f"FAILED {name} {variant}: crash-test exited with code {code}. See {log} and {report_file}", flush=True)
        return False
    report = json.loads(report_file.read_text())
    found = {f"{finding['scenario']}:{finding['kind']}" for finding in report["findings"]}
    unchecked = {item["scenario"] for item in report["not_checked"] if item["applies"]}
    if any(finding["scenario"] in ODDITIES for finding in report["findings"]):
        unchecked -= set(ODDITIES)  # crash-test stops at the first odd record with a finding
    differences = {"unexpected": found - expected - races, "missing": expected - found, "not checked": unchecked}
    problems = "".join(f"\n  {label}: {', '.join(sorted(items))}" for label, items in differences.items() if items)
    summary = f"{name} {variant} ({time.monotonic() - began_s:.0f} s): {', '.join(sorted(found)) or 'no findings'}"
    print(f"FAILED {summary}{problems}\n  See {report_file}" if problems else f"ok     {summary}", flush=True)
    return not problems


def main() -> int:
    known = [*FRAMEWORKS, *RECIPES]
    parser = argparse.ArgumentParser(prog="python -m tests.frameworks", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"any of {', '.join(known)} (default: all)")
    parser.add_argument("--variant", choices=VARIANTS, help="check only this service of each framework")
    parser.add_argument("--jobs", type=int, default=3, help="crash tests that run at once (default: 3)")
    options = parser.parse_args()
    if unknown := set(options.names) - set(known):
        parser.error(f"unknown name {min(unknown)}; choose from {', '.join(known)}")
    names = [name for name in FRAMEWORKS if name in options.names or not options.names]
    for name in names:
        build(name)
    services = [(name, variant) for name in names for variant in VARIANTS if options.variant in (None, variant)]
    with ThreadPoolExecutor(options.jobs) as pool:
        results = list(pool.map(lambda service: check(*service), services))
        recipes = [name for name in RECIPES if name in options.names or not options.names]
        results += pool.map(lambda name: check_recipe(name, CACHE), recipes)
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
