"""The build hook that compiles `blumfeld/kernel/source.py`, or the whole request path, with mypyc.

If compilation fails for any reason, the build produces a pure Python wheel, whose kernel runs interpreted. The variable
`BLUMFELD_KERNEL` changes that: `compiled` makes the failure an error, and `interpreted` skips compilation.
`BLUMFELD_REQUEST_PATH=compiled` compiles the whole request path, and also makes a failure an error.
"""

from __future__ import annotations

import os
import runpy
import shlex
import shutil
import sys
import sysconfig
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

_PACKAGE = Path(__file__).parent / "blumfeld" / "kernel"


def _wants_request_path() -> bool:
    wanted = os.environ.get("BLUMFELD_REQUEST_PATH", "")
    if wanted not in ("", "compiled"):
        raise ValueError(f"BLUMFELD_REQUEST_PATH is {wanted!r}. Set it to 'compiled', or unset it.")
    if wanted and os.environ.get("BLUMFELD_KERNEL") == "interpreted":
        raise ValueError("BLUMFELD_REQUEST_PATH=compiled conflicts with BLUMFELD_KERNEL=interpreted. Unset one.")
    return bool(wanted)


def _should_compile() -> bool:
    if _wants_request_path():
        return True
    wanted = os.environ.get("BLUMFELD_KERNEL")
    if wanted in ("compiled", "interpreted"):
        return wanted == "compiled"
    compiler = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "")
    return sys.implementation.name == "cpython" and bool(compiler) and shutil.which(compiler[0]) is not None


class KernelBuildHook(BuildHookInterface):
    """Adds the compiled code to a wheel, or to the source tree for an editable install."""

    _scratch: tempfile.TemporaryDirectory[str] | None = None

    def dependencies(self) -> list[str]:
        if _wants_request_path():
            # The build imports the package. Only this version of mypyc is known to compile it correctly.
            return ["mypy~=2.5.0", "setuptools>=65", *self.metadata.core.dependencies]
        return ["mypy>=2.5,<3", "setuptools>=65"] if _should_compile() else []

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if not _should_compile():
            return
        build = runpy.run_path(str(_PACKAGE / "build.py"))  # importing the package would need its dependencies
        self._scratch = tempfile.TemporaryDirectory(prefix="blumfeld-kernel-")
        scratch = Path(self._scratch.name)
        try:
            if _wants_request_path():
                files = build["compile_request_path"](scratch, for_checkout=version == "editable")
            else:
                files = build["compile_kernel"](scratch)
        except build["CompilationFailed"] as error:
            if _wants_request_path() or os.environ.get("BLUMFELD_KERNEL") == "compiled":
                raise
            self.app.display_warning(f"Blumfeld will process records in pure Python, which is slower. {error}")
            return
        if version == "editable":
            build["install_in_place"](files)
            return
        build_data["force_include"].update({str(file): f"blumfeld/kernel/{file.name}" for file in files})
        build_data["pure_python"] = False
        build_data["infer_tag"] = True

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        if self._scratch is not None:
            self._scratch.cleanup()
