"""Runs the C compiler on mypyc's output in parallel, and chooses the optimization of each file.

Most modules mainly call the interpreter, so full optimization takes long and gains little. The quick level reserves it
for the loops over records and fields, and for mypyc's runtime library. It also compiles the files in bundles, because
each run of the compiler parses a megabyte of headers.

The build runs this file without the rest of the package, so it imports only the standard library.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

FULLY_OPTIMIZED = ("blumfeld.kernel.source", "blumfeld.protocol.native_wire")
# Together, these limits keep the build within 4 GiB of memory.
MAX_PROCESSES = 8
MAX_BUNDLE_BYTES = 3_000_000


class Bundle(NamedTuple):
    """The C files for one run of the compiler, and the flags that follow mypyc's own."""

    files: list[str]
    flags: list[str]


def is_gcc_or_clang(command: Sequence[str]) -> bool:
    """Ask the compiler for its version, because its name may be `cc` or that of a wrapper such as ccache."""
    if not command:
        return False
    try:
        version = subprocess.run([*command, "--version"], capture_output=True, check=False).stdout  # noqa: S603
    except OSError:
        return False  # the compilation reports this error
    return b"Free Software Foundation" in version or b"clang version" in version


def plan(sizes: Mapping[str, int], level: str, *, can_bundle: bool) -> list[Bundle]:
    """Divide C files, given with their sizes in bytes, into runs of the compiler. The slowest runs come first."""
    files = sorted(sizes, key=lambda file: sizes[file], reverse=True)
    if not can_bundle or level not in ("quick", "0"):
        return [Bundle([file], []) for file in files]
    optimized = [file for file in files if _needs_full_optimization(file)]
    others = [file for file in files if file not in optimized]
    return _pack(optimized, sizes, []) + _pack(others, sizes, ["-Og"] if level == "quick" else [])


def _needs_full_optimization(file: str) -> bool:
    module = Path(file).stem.removeprefix("__native_").replace("___", ".")
    return module in FULLY_OPTIMIZED or not module.startswith("blumfeld.")


def _pack(files: list[str], sizes: Mapping[str, int], flags: list[str]) -> list[Bundle]:
    bundles: list[Bundle] = []
    for file in files:
        for bundle in bundles:
            if sum(sizes[member] for member in bundle.files) + sizes[file] <= MAX_BUNDLE_BYTES:
                bundle.files.append(file)
                break
        else:
            bundles.append(Bundle([file], flags))
    return bundles


def parallel_compile(compiler: Any, level: str) -> Callable[..., list[str]]:
    """Return a replacement for the `compile` method of setuptools' compiler. It writes to the working directory."""
    compile_files: Callable[..., list[str]] = compiler.compile
    compile_files([])  # MSVC initializes itself on first use, which is not thread-safe
    can_bundle = is_gcc_or_clang(getattr(compiler, "compiler_so", []))
    processors = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1

    def compile_in_pool(sources: list[str], extra_postargs: list[str], **options: Any) -> list[str]:
        def compile_bundle(bundle: Bundle) -> str:
            return compile_files([_as_one_file(bundle)], extra_postargs=extra_postargs + bundle.flags, **options)[0]

        bundles = plan({source: os.path.getsize(source) for source in sources}, level, can_bundle=can_bundle)
        with ThreadPoolExecutor(min(processors, MAX_PROCESSES)) as pool:
            return list(pool.map(compile_bundle, bundles))

    return compile_in_pool


def _as_one_file(bundle: Bundle) -> str:
    if len(bundle.files) == 1:
        return bundle.files[0]
    name = f"bundle_{Path(bundle.files[0]).name}"
    Path(name).write_text("".join(f'#include "{file}"\n' for file in bundle.files), encoding="utf-8")
    return name
