"""Compiles the kernel or the whole request path with mypyc. Run `python -m blumfeld.kernel.build` to update a checkout.

The build hook runs this file without the rest of the package, so it imports only the standard library.
"""

from __future__ import annotations

import argparse
import json
import os
import runpy
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path

_KERNEL = Path(__file__).absolute().parent
_PACKAGE = _KERNEL.parent
_NAMING = runpy.run_path(str(_KERNEL / "naming.py"))
_LIBRARY: str = _NAMING["REQUEST_PATH_LIBRARY"]
_OPTIMIZATION = os.environ.get("MYPYC_OPT_LEVEL") or "quick"
# Without site-packages, the generated code does not depend on the packages that happen to be installed.
_SETUP = """
import os, runpy, sys
from mypyc.build import mypycify
from setuptools import setup
from setuptools.command.build_ext import build_ext

class ParallelBuild(build_ext):
    # build_ext's own --parallel runs one compiler per extension, and all modules are in one extension.
    def build_extensions(self):
        self.compiler.compile = runpy.run_path(c_compiler)["parallel_compile"](self.compiler, level)
        super().build_extensions()

c_compiler, level, group, *files = sys.argv[1:]
opt_level = "2" if level == "quick" else level or "0"
options = ["--config-file=", "--no-site-packages", "--ignore-missing-imports", "--follow-imports=silent"]
extensions = mypycify(
    [*options, *files], opt_level=opt_level, debug_level="0", group_name=group, multi_file=len(files) > 1
)
extensions = [extension for extension in extensions if extension.name in (group, f"{group}__mypyc")]
for extension in extensions:
    # mypyc writes the headers to the directory of the group's package, and the C files of the modules above it.
    extension.include_dirs.append(os.path.join("build", *group.split(".")[:-1]))
    if sys.platform != "win32":
        extension.extra_compile_args = [*extension.extra_compile_args, "-w"]  # overrides mypyc's -Werror
        extension.extra_link_args = ["-Wl,-x"]  # strips the local symbols
if level:
    commands, arguments = {"build_ext": ParallelBuild}, ["--quiet", "build_ext", "--inplace"]
    setup(name="kernel", packages=[], ext_modules=extensions, cmdclass=commands, script_args=arguments)
"""
_GENERATE = "import json; from blumfeld.protocol.native_source import generate; print(json.dumps(generate()))"
# mypyc imports the modules of a group directly, so this one entry point replaces an extension file per module.
_ENTRY_POINT = """
MODULES = frozenset({modules!r})
SOURCES: tuple[str, ...] = {sources!r}
SOURCES_HASH = {sources_hash!r}

def load(name: str) -> object:
{branches}
    raise ImportError(name)
"""
_BRANCH = """
    if name == {module!r}:
        import {module} as module_{number}
        return module_{number}
"""


class CompilationFailed(Exception):
    """mypyc or the C compiler is missing or failed, or the result cannot be imported."""


def compile_kernel(scratch: Path) -> list[Path]:
    """Compile `source.py` with mypyc in the empty directory `scratch`, and return the extension files.

    Raises CompilationFailed.
    """
    name = _NAMING["extension_name"]()
    package = scratch / "blumfeld" / "kernel"
    package.mkdir(parents=True)
    (package.parent / "__init__.py").touch()
    (package / "__init__.py").touch()
    source = shutil.copyfile(_KERNEL / "source.py", package / f"{name}.py")
    level = "1" if _OPTIMIZATION == "quick" else _OPTIMIZATION  # the loops gain nothing from a longer build
    _run_mypyc(scratch, level, f"blumfeld.kernel.{name}", _path(f"blumfeld.kernel.{name}"))
    source.unlink()
    _run_python(scratch, f"import blumfeld.kernel.{name}")
    return sorted(package.glob(f"{name}*"))


def request_path_modules() -> list[str]:
    """Return the names of the modules in `request_path.txt`."""
    lines = (_KERNEL / "request_path.txt").read_text(encoding="utf-8").splitlines()
    return [name for line in lines if (name := line.partition("#")[0].strip())]


def compile_request_path(
    scratch: Path, *, for_checkout: bool, only: Sequence[str] = ("",), optimization: str | None = _OPTIMIZATION
) -> list[Path]:
    """Compile the request path as one library in the empty directory `scratch`, and return the extension files.

    Args:
        scratch: Receives a copy of the package, and the generated Python and C code.
        for_checkout: Whether an edit of any module of the package invalidates the library, which contains constants and
            types from the modules that it imports. A wheel starts sooner because it checks only the compiled modules.
        only: Compile only the kernel, the generated codecs and the modules whose names have one of these prefixes.
        optimization: The C compiler's level, or `quick`. With None, only generate C code, and return no files.

    Raises:
        CompilationFailed: A step failed. The message contains its output.
    """
    package = scratch / "blumfeld"
    shutil.copytree(_PACKAGE, package, ignore=shutil.ignore_patterns("__pycache__", "*.so", "*.pyd"))
    generated: dict[str, str] = json.loads(_run_python(scratch, _GENERATE))
    listed = [name for name in request_path_modules() if name.startswith(("blumfeld.kernel.", *only))]
    modules = sorted({*listed, *generated})
    checked = package.rglob("*.py") if for_checkout else (scratch / _path(name) for name in modules)
    sources = sorted(file.relative_to(package).as_posix() for file in checked if file.exists())
    entry_point = _ENTRY_POINT.format(
        modules=tuple(modules),
        sources=tuple(sources),
        sources_hash=_NAMING["sources_hash"](str(package), sources),
        branches="".join(_BRANCH.format(module=name, number=number) for number, name in enumerate(modules)),
    )
    # The package's own __init__.py would make mypy read the test kit and everything that it imports.
    replaced = {**generated, _LIBRARY: entry_point, "blumfeld.__init__": "__version__: str\n"}
    for name, text in replaced.items():
        (scratch / _path(name)).write_text(text, encoding="utf-8")
    _run_mypyc(scratch, optimization or "", _LIBRARY, *map(_path, [_LIBRARY, *modules]))
    if optimization is None:
        return []
    shutil.copyfile(_PACKAGE / "__init__.py", package / "__init__.py")
    for name in generated:
        if (_PACKAGE.parent / _path(name)).exists():
            shutil.copyfile(_PACKAGE.parent / _path(name), scratch / _path(name))
    check = "assert blumfeld.kernel.REQUEST_PATH_FORM == 'compiled'"
    _run_python(scratch, f"import {_LIBRARY}; {check}; import {', '.join(modules)}")
    return sorted((package / "kernel").glob(f"_request_path*{EXTENSION_SUFFIXES[0]}"))


def _path(module: str) -> str:
    return module.replace(".", "/") + ".py"


def _run_mypyc(directory: Path, level: str, group: str, *files: str) -> None:
    _run_python(directory, _SETUP, str(_KERNEL / "c_compiler.py"), level, group, *files)


def _run_python(directory: Path, script: str, *arguments: str) -> str:
    command = [sys.executable, "-c", f"import sys; sys.path.insert(0, '')\n{script}", *arguments]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("BLUMFELD_")}
    result = subprocess.run(  # noqa: S603
        command, cwd=directory, env=environment, capture_output=True, text=True, errors="replace", check=False
    )
    if result.returncode:
        raise CompilationFailed(
            "Failed to compile Blumfeld's optional C extension (blumfeld.kernel). Check that mypyc, a C compiler and "
            f"the Python headers are installed. Build output:\n{(result.stdout + result.stderr)[-20_000:]}"
        )
    return result.stdout


def install_in_place(files: list[Path]) -> None:
    """Replace the extension files of this Python version. The kernel stays as a fallback for the request path."""
    for old in _KERNEL.glob(f"_*{EXTENSION_SUFFIXES[0]}"):
        if old.name.startswith("_request_path") or files[0].name.startswith("_compiled_"):
            old.unlink()  # overwriting a file would crash the processes that have loaded it
    for file in files:
        Path(shutil.copy(file, _KERNEL / f"partial{file.name}")).replace(_KERNEL / file.name)


def main() -> None:
    """Compile into the source tree."""
    parser = argparse.ArgumentParser(description="Compile the kernel, or the whole request path, into this checkout.")
    parser.add_argument("--request-path", action="store_true", help="compile the modules in request_path.txt")
    group = parser.add_argument_group("options for --request-path, which keeps its files in build/request-path")
    group.add_argument("--check", action="store_true", help="report mypyc's errors, and do not run the C compiler")
    levels = ["quick", "0", "1", "2", "3"]
    group.add_argument("-O", dest="level", choices=levels, default=_OPTIMIZATION, help="0 builds fastest")
    group.add_argument("--only", nargs="+", default=[""], metavar="PREFIX", help="for example blumfeld.storage")
    options = parser.parse_args()
    if not options.request_path:
        with tempfile.TemporaryDirectory(prefix="blumfeld-kernel-") as temporary:
            install_in_place(compile_kernel(Path(temporary)))
        return
    scratch = _PACKAGE.parent / "build" / "request-path"
    shutil.rmtree(scratch, ignore_errors=True)
    level = None if options.check else options.level
    if files := compile_request_path(scratch, for_checkout=True, only=options.only, optimization=level):
        install_in_place(files)


if __name__ == "__main__":
    try:
        main()
    except CompilationFailed as error:
        sys.exit(str(error))
