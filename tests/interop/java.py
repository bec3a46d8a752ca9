"""Runs Java programs with Apache Kafka's jars. Tests are skipped if Java or the jars are missing."""

from __future__ import annotations

import os
import shutil
from collections.abc import Sequence
from pathlib import Path

import pytest

from bench.peers.jars import JarsMissing, kafka_jars
from tests.interop.java_classes import class_archive_options, compiled_classes

QUICK = (
    *("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m", "-Dfile.encoding=UTF-8"),
    *("-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"),
)


def require_java() -> list[str]:
    """Return Apache Kafka's jars, or skip the test if Java or the jars are missing."""
    if shutil.which("java") is None:
        pytest.skip("needs Java: no `java` on the path")
    try:
        return kafka_jars()
    except JarsMissing as missing:
        pytest.skip(f"needs Apache Kafka's jars: {missing}")


def class_path(jars: list[str]) -> str:
    return os.pathsep.join(jars)


def java_command(jars: list[str], *options: str) -> list[str]:
    """Return the start of a `java` command tuned for short-lived programs. `options` are JVM options."""
    return ["java", *QUICK, *class_archive_options(jars), *options, "-cp", class_path(jars)]


def program_command(jars: list[str], source: Path, *options: str, libraries: Sequence[str] = ()) -> list[str]:
    """Return the command for a program that tests start repeatedly. It is compiled once instead of at each start."""
    *java, _ = java_command(jars, *options)
    all_jars = [*jars, *libraries]
    if classes := compiled_classes(source, all_jars, java_command(jars)):
        return [*java, class_path([*all_jars, str(classes)]), source.stem]
    return [*java, class_path(all_jars), str(source)]
