"""Tests how the test suite handles missing Java and downloads Apache Kafka's jars."""

from __future__ import annotations

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from bench.peers import jars

ROOT = Path(__file__).parents[2]
NEEDS_JAVA = "tests/coordinator/group/test_records.py::test_kafka_still_writes_these_bytes"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "code", "outcome"),
    [((), 0, "SKIPPED"), (("--require-java",), 1, "FAILED")],
    ids=["may skip", "must not skip"],
)
def test_missing_java_skips_the_test_unless_java_is_required(
    options: tuple[str, ...], code: int, outcome: str, tmp_path: Path
) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", *options, NEEDS_JAVA],
        cwd=ROOT,
        env={**os.environ, "PATH": str(tmp_path)},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == code, done.stdout + done.stderr
    assert outcome in done.stdout
    assert "needs Java: no `java` on the path" in done.stdout


MAVEN = """\
#!{python}
import sys, time
from pathlib import Path
out = Path(sys.argv[-1].removeprefix("-DoutputDirectory="))
open(r"{calls}", "a").write("called\\n")
for name in ("connect-mirror-1.0.jar", "kafka_2.13-1.0.jar", "a.jar", "z.jar"):
    (out / name).write_text(name)
    time.sleep(0.05)
sys.exit({code})
"""
JARS = ["a.jar", "connect-mirror-1.0.jar", "kafka_2.13-1.0.jar", "z.jar"]


@pytest.fixture
def libs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty location for the jars, with no Maven on the path."""
    monkeypatch.setenv("KAFKA_LIBS", str(tmp_path / "libs"))
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    return tmp_path / "libs"


def with_maven(tmp_path: Path, code: int) -> Path:
    """Install a fake Maven that writes jars one by one and exits with `code`. Return its call log."""
    program, calls = tmp_path / "bin" / "mvn", tmp_path / "calls"
    program.parent.mkdir()
    program.write_text(MAVEN.format(python=sys.executable, calls=calls, code=code))
    program.chmod(0o755)
    return calls


def fetch() -> list[str]:
    return [Path(jar).name for jar in jars.kafka_jars.__wrapped__()]


def test_concurrent_callers_download_jars_once_and_see_all_of_them(libs: Path, tmp_path: Path) -> None:
    calls = with_maven(tmp_path, 0)
    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(lambda _: fetch(), range(4))) == [JARS] * 4
    assert fetch() == JARS
    assert calls.read_text() == "called\n"


def test_failed_maven_download_leaves_no_jars(libs: Path, tmp_path: Path) -> None:
    with_maven(tmp_path, 1)
    with pytest.raises(jars.JarsMissing, match="Maven failed"):
        fetch()
    assert not list(libs.rglob("*.jar"))


def test_jars_of_another_release_are_never_mixed_with_a_download(libs: Path, tmp_path: Path) -> None:
    calls = with_maven(tmp_path, 0)
    libs.mkdir()
    (libs / "kafka-clients-0.9.jar").touch()
    with pytest.raises(jars.JarsMissing, match="no broker JAR"):
        fetch()
    (libs / "kafka_2.13-0.9.jar").touch()
    assert fetch() == ["kafka-clients-0.9.jar", "kafka_2.13-0.9.jar"]
    assert not calls.exists()


def test_each_release_has_its_own_cache_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("KAFKA_LIBS", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    with_maven(tmp_path, 0)
    cache = tmp_path / ".cache" / "apache-kafka"
    cache.mkdir(parents=True)
    (cache / "kafka_2.13-0.9.jar").touch()
    assert fetch() == JARS
    assert jars.libs_directory() == cache / jars.kafka_release()


def test_error_without_maven_names_the_jar_directory(libs: Path) -> None:
    with pytest.raises(jars.JarsMissing, match=str(libs)):
        fetch()
