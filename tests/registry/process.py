"""A `blumfeld registry` process for tests."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Self

from tests.helpers.waiting import wait_until

START_TIMEOUT_S = 120


class RegistryProcess:
    """A registry on a free loopback port. Entering the context waits until it is ready."""

    def __init__(self, *arguments: str, variables: Mapping[str, str] | None = None) -> None:
        self._directory = tempfile.TemporaryDirectory()
        self._url_file, self._log = Path(self._directory.name, "url"), Path(self._directory.name, "log")
        self._command = [sys.executable, "-m", "blumfeld", "registry", "--url-file", str(self._url_file), *arguments]
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("SCHEMA_REGISTRY_")}
        self._environment = inherited | dict(variables or {})
        self.url = ""
        self.start()

    def start(self) -> None:
        """Start the process without waiting for it."""
        self._url_file.unlink(missing_ok=True)
        with self._log.open("ab") as log:
            self.process = subprocess.Popen(
                [*self._command, "--port", "0"], stdout=log, stderr=log, env=self._environment
            )

    def wait_ready(self) -> None:
        """Wait until the process serves requests, and set `url`."""
        wait_until(
            self._url_file.exists,
            "the registry is ready",
            timeout_s=START_TIMEOUT_S,
            processes=[self.process],
            details=lambda: self.output,
        )
        self.url = self._url_file.read_text().strip()

    @property
    def output(self) -> str:
        """The standard output and error of all runs."""
        return self._log.read_text()

    def kill(self) -> None:
        """Kill the process."""
        self.process.kill()
        self.process.wait()

    def __enter__(self) -> Self:
        try:
            self.wait_ready()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        self._directory.cleanup()
