"""Compiles `source.py` with mypyc. Run `python -m blumfeld.kernel.build` to update a source checkout.

The build hook runs this file without the rest of the package, so it imports only the standard library.
"""

from __future__ import annotations

import runpy
import shutil
import subprocess
import sys
import tempfile
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path

_PACKAGE = Path(__file__).parent
_SETUP = """
import sys
from mypyc.build import mypycify
from setuptools import setup

modules = mypycify([sys.argv[1]], opt_level="2", debug_level="0")
setup(name="kernel", packages=[], ext_modules=modules, script_args=["--quiet", "build_ext", "--inplace"])
"""


class CompilationFailed(Exception):
    """mypyc or the C compiler is missing or failed, or the result cannot be imported."""


def compile_kernel(scratch: Path) -> list[Path]:
    """Compile `source.py` with mypyc in the empty directory `scratch`, and return the extension files.

    Raises CompilationFailed.
    """
    name = runpy.run_path(str(_PACKAGE / "naming.py"))["extension_name"]()
    package = scratch / "blumfeld" / "kernel"
    package.mkdir(parents=True)
    (package.parent / "__init__.py").touch()
    (package / "__init__.py").touch()
    source = shutil.copyfile(_PACKAGE / "source.py", package / f"{name}.py")
    _run_python(scratch, _SETUP, str(source.relative_to(scratch)))
    source.unlink()
    _run_python(scratch, f"import sys; sys.path.insert(0, ''); import blumfeld.kernel.{name}")
    return sorted(package.glob(f"{name}*"))


def _run_python(directory: Path, *arguments: str) -> None:
    command = [sys.executable, "-c", *arguments]
    result = subprocess.run(command, cwd=directory, capture_output=True, text=True, errors="replace", check=False)  # noqa: S603
    if result.returncode:
        raise CompilationFailed(
            "Failed to compile Blumfeld's optional C extension (blumfeld.kernel). Check that mypyc, a C compiler and "
            f"the Python headers are installed. Build output:\n{(result.stdout + result.stderr)[-2000:]}"
        )


def install_in_place(files: list[Path]) -> None:
    """Replace this Python version's extension files in the source tree."""
    for old in _PACKAGE.glob(f"_compiled_*{EXTENSION_SUFFIXES[0]}"):
        old.unlink()  # overwriting a file would crash the processes that have loaded it
    for file in files:
        Path(shutil.copy(file, _PACKAGE / f"partial{file.name}")).replace(_PACKAGE / file.name)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="blumfeld-kernel-") as temporary:
        try:
            install_in_place(compile_kernel(Path(temporary)))
        except CompilationFailed as error:
            sys.exit(str(error))
