"""Finds Apache Kafka's JARs for benchmarks and interoperability tests.

The JARs are in ~/.cache/apache-kafka/RELEASE. Maven downloads them on first use; pom.xml names the release. To use
another release, set $KAFKA_LIBS to its `libs` directory.

Invariant: a directory that holds the JARs of one release never receives those of another.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

POM = Path(__file__).parent / "pom.xml"
FETCH_TIMEOUT_S = 600
BROKER = "kafka_2*.jar"
"""The JAR that is moved into place last, so that its presence means the download is complete."""


class JarsMissing(Exception):
    """The JARs are missing and cannot be downloaded."""


def kafka_release() -> str:
    """Return the Apache Kafka release that pom.xml names, such as `4.4.0`."""
    return str(re.findall(r"<kafka\.version>(.*?)<", POM.read_text(encoding="utf-8"))[0])


def libs_directory() -> Path:
    """Return the directory for the JARs."""
    return Path(os.environ.get("KAFKA_LIBS") or Path.home() / ".cache" / "apache-kafka" / kafka_release())


@cache
def kafka_jars() -> list[str]:
    """Return the paths of Apache Kafka's JARs and dependencies, downloading them if needed, or raise JarsMissing."""
    if not _are_there(libs_directory()):
        _fetch(libs_directory(), kafka_release())
    return sorted(str(jar) for jar in libs_directory().glob("*.jar"))


def library_jar(group: str, name: str, version: str) -> str:
    """Return the path of another library's JAR, downloading it if needed, or raise JarsMissing."""
    jar = libs_directory() / "libraries" / f"{name}-{version}.jar"
    if not jar.exists():
        if (maven := shutil.which("mvn")) is None:
            raise JarsMissing(f"{jar} does not exist, and `mvn` is not on the PATH to download it")
        jar.parent.mkdir(parents=True, exist_ok=True)
        with TemporaryDirectory(dir=jar.parent) as directory:
            _run_maven(maven, directory, "dependency:copy", f"-Dartifact={group}:{name}:{version}")
            Path(directory, jar.name).replace(jar)
    return str(jar)


@cache
def mirror_maker_jars() -> list[str]:
    """Return the JARs of the release that pom.xml names for MirrorMaker, which cannot run on those of another one."""
    release = re.findall(r"<mirror\.version>(.*?)<", POM.read_text(encoding="utf-8"))[0]
    libs = libs_directory() / f"mirror-maker-{release}"
    if not _are_there(libs):
        _fetch(libs, release)
    return sorted(str(jar) for jar in libs.glob("*.jar"))


def _are_there(libs: Path) -> bool:
    return any(libs.glob(BROKER))


def _fetch(libs: Path, release: str) -> None:
    """Download the JARs with Maven under a file lock, and move them into place only after it succeeds."""
    import fcntl  # Imported here so that this module also loads on platforms without fcntl.

    if others := [jar.name for jar in libs.glob("kafka-*.jar") if not jar.stem.endswith(f"-{release}")]:
        raise JarsMissing(f"{libs} has {others[0]} but no broker JAR. Set KAFKA_LIBS to a complete or empty directory")
    maven = shutil.which("mvn")
    if maven is None:
        raise JarsMissing(f"no JARs in {libs}, and `mvn` is not on the PATH to download them")
    libs.mkdir(parents=True, exist_ok=True)
    with (libs / "fetching.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not _are_there(libs):
            with TemporaryDirectory(dir=libs) as directory:
                _run_maven(maven, directory, "dependency:copy-dependencies", f"-Dkafka.version={release}")
                jars = sorted(Path(directory).glob("*.jar"), key=lambda jar: jar.match(BROKER))
                for jar in jars:
                    jar.replace(libs / jar.name)


def _run_maven(maven: str, directory: str, *arguments: str) -> None:
    command = [maven, "-q", "-B", "-f", str(POM), *arguments]
    try:
        done = subprocess.run(
            [*command, f"-DoutputDirectory={directory}"],
            capture_output=True,
            text=True,
            timeout=FETCH_TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise JarsMissing(f"Maven took more than {FETCH_TIMEOUT_S} s") from None
    if done.returncode:
        raise JarsMissing(f"Maven failed: {(done.stdout + done.stderr).strip()[-300:]}")
