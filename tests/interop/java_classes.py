"""Shortens the start of the tests' Java processes with a class data sharing archive and with compiled programs.

Both are stored next to the jars by the first process that needs them. The archive is written when `java/Common.java`
exits. Other processes load their classes normally while no archive is available.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
from contextlib import suppress
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from blumfeld.node.ports import free_port

PROGRAM = Path(__file__).parent / "java" / "Common.java"
COMPILER = "jdk.compiler/com.sun.tools.javac.Main"
HOST = "127.0.0.1"
TIMEOUT_S = 200
DISABLE_JVM_LOG = "-Xlog:disable"
"""Suppresses JVM warnings about the archive, because tests parse the programs' output."""


def class_archive_options(jars: list[str]) -> list[str]:
    """Return the JVM options that enable the archive. The class path must start with these jars."""
    archive = _archive(tuple(jars))
    if not archive.exists():
        with suppress(OSError):  # the directory is read-only, or another process holds the lock
            _create_archive(archive, jars)
    return [f"-XX:SharedArchiveFile={archive}", DISABLE_JVM_LOG] if archive.exists() and archive.stat().st_size else []


def compiled_classes(source: Path, jars: list[str], java: list[str]) -> Path | None:
    """Return the directory of a program's classes, or None if it cannot be compiled or stored.

    `java` is the command that starts a JVM for the compiler. The directory is specific to the source, JVM and jars.
    """
    archive, digest = _archive(tuple(jars)), hashlib.sha256(source.read_bytes()).hexdigest()[:16]
    classes = archive.with_name(f"{archive.stem}-{source.stem}-{digest}")
    if not classes.exists():
        # The rename fails if another process was faster.
        with suppress(OSError), TemporaryDirectory(dir=classes.parent) as directory:
            made = Path(directory, classes.name)
            options = ["-proc:none", "-encoding", "UTF-8", "-cp", os.pathsep.join(jars), "-d", str(made)]
            command = [*java, "--module", COMPILER, *options, str(source)]
            if subprocess.run(command, capture_output=True, timeout=TIMEOUT_S, check=False).returncode == 0:
                made.rename(classes)
    return classes if classes.exists() else None


@cache
def _archive(jars: tuple[str, ...]) -> Path:
    """Return the archive path, which is specific to the JVM and the jars."""
    files = [os.path.realpath(shutil.which("java") or "java"), *jars]
    known = [(file, os.stat(file).st_mtime_ns if os.path.exists(file) else 0) for file in files]
    return Path(jars[0]).parent / f"classes-{hashlib.sha256(repr(known).encode()).hexdigest()[:16]}.jsa"


def _create_archive(archive: Path, jars: list[str]) -> None:
    """Create the archive, or an empty file on failure. Raises OSError if another process is creating it."""
    import fcntl

    with archive.with_suffix(".lock").open("w") as lock, TemporaryDirectory(dir=archive.parent) as directory:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if archive.exists():
            return
        made = Path(directory, archive.name)
        port = free_port(HOST)
        controller = free_port(HOST, {port})
        settings = Path(directory, "server.properties")
        settings.write_text(
            f"""
process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://{HOST}:{port},CONTROLLER://{HOST}:{controller}
controller.listener.names=CONTROLLER
controller.quorum.bootstrap.servers={HOST}:{controller}
log.dirs={directory}/data
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
"""
        )
        options = [f"-XX:ArchiveClassesAtExit={made}", DISABLE_JVM_LOG, "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
        command = ["java", *options, "-cp", os.pathsep.join(jars), str(PROGRAM), str(settings), f"{HOST}:{port}"]
        with suppress(subprocess.TimeoutExpired):
            subprocess.run(command, capture_output=True, timeout=TIMEOUT_S, check=False)
        if not made.exists():
            made.touch()
        made.replace(archive)
