"""Build the image, then start it with the real Testcontainers modules and produce and consume (`make test-containers`).

Requires Docker or podman, and the toolchain of each selected language: Java with Maven, Go, or Node.js 22.
Dependencies are downloaded to `build/testcontainers/`.
"""

from __future__ import annotations

import argparse
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
BUILD = ROOT / "build" / "testcontainers"
IMAGE = "localhost/blumfeld-test:8.3.0"
"""The modules read the tag as a Confluent Platform version."""
TIMEOUT_S = 1200
SOCKET_TIMEOUT_S = 60
PODMAN_VARIABLES = {
    # Ryuk, the clean-up container, needs privileges under podman. The programs remove their containers themselves.
    "TESTCONTAINERS_RYUK_DISABLED": "true",
    # The service runs here, so its ports are on localhost even if this process is itself in a container.
    "TESTCONTAINERS_CONNECTION_MODE": "docker_host",
    "TESTCONTAINERS_HOST_OVERRIDE": "localhost",
}

COMMANDS = {
    "java": [
        ["mvn", "-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory=libs"],
        ["java", "-cp", "libs/*", "RoundTrip.java", IMAGE],
    ],
    "python": [
        [sys.executable, "-m", "venv", "venv"],
        ["venv/bin/python", "-m", "pip", "install", "-q", "--disable-pip-version-check", "-r", "requirements.txt"],
        ["venv/bin/python", "round_trip.py", IMAGE],
    ],
    "go": [["go", "run", ".", IMAGE]],
    "node": [["npm", "install", "--no-audit", "--no-fund", "--loglevel=error"], ["node", "round_trip.js", IMAGE]],
}


@contextmanager
def docker_api(engine: str) -> Iterator[dict[str, str]]:
    """Yield the environment in which Testcontainers finds the engine. podman needs an API service for that."""
    if engine != "podman" or "DOCKER_HOST" in os.environ:
        yield dict(os.environ)
        return
    with tempfile.TemporaryDirectory() as directory:
        socket = Path(directory, "podman.sock")
        with subprocess.Popen([engine, "system", "service", "--time=0", f"unix://{socket}"]) as service:
            try:
                deadline = time.monotonic() + SOCKET_TIMEOUT_S
                while not socket.exists():
                    if service.poll() is not None or time.monotonic() > deadline:
                        sys.exit("`podman system service` did not start. Set DOCKER_HOST to podman's API socket.")
                    time.sleep(0.1)
                yield os.environ | PODMAN_VARIABLES | {"DOCKER_HOST": f"unix://{socket}"}
            finally:
                service.terminate()


def passes(language: str, environment: dict[str, str]) -> bool:
    directory = shutil.copytree(HERE / language, BUILD / language, dirs_exist_ok=True)
    try:
        for command in COMMANDS[language]:
            subprocess.run(command, cwd=directory, env=environment, timeout=TIMEOUT_S, check=True)
    except (OSError, subprocess.SubprocessError) as error:
        print(f"{language}: {error}", file=sys.stderr)
        return False
    return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="make test-containers", description=__doc__)
    parser.add_argument("languages", nargs="*", default=["java", "python", "go"], help=", ".join(COMMANDS))
    parser.add_argument(
        "--engine", choices=["docker", "podman"], default="docker" if shutil.which("docker") else "podman"
    )
    parser.add_argument("--build-options", default="", help="More options for the engine's build command.")
    options = parser.parse_args()
    if unknown := set(options.languages) - COMMANDS.keys():
        parser.error(f"unknown language {', '.join(sorted(unknown))}; choose from {', '.join(COMMANDS)}")
    if shutil.which(options.engine) is None:
        parser.error(f"{options.engine} is not installed")
    # podman's default image format has no HEALTHCHECK.
    image_format = ["--format", "docker"] if options.engine == "podman" else []
    build = [options.engine, "build", *image_format, *shlex.split(options.build_options), "-t", IMAGE, str(ROOT)]
    if subprocess.run(build, check=False).returncode:
        return 1
    with docker_api(options.engine) as environment:
        results = {language: passes(language, environment) for language in options.languages}
    for language, passed in results.items():
        print(f"{language}: {'passed' if passed else 'FAILED'}")
    return 0 if all(results.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
