"""The build divides mypyc's C files into runs of the compiler, and chooses their optimization."""

from __future__ import annotations

import shutil
import sys
from importlib.util import module_from_spec
from pathlib import Path
from types import SimpleNamespace

import pytest

from blumfeld.kernel import build, c_compiler
from blumfeld.kernel.build import request_path_modules
from blumfeld.kernel.c_compiler import MAX_BUNDLE_BYTES, is_gcc_or_clang, parallel_compile, plan

LOOPS = ["build/__native_blumfeld___kernel___source.c", "build/__native_blumfeld___protocol___native_wire.c"]
RUNTIME = ["build/int_ops.c", "build/blumfeld/kernel/__native__request_path.c"]
MODULES = [f"build/__native_{name.replace('.', '___')}.c" for name in request_path_modules()]
SIZES = {file: 10_000 * number for number, file in enumerate([*LOOPS, *RUNTIME, *MODULES], 1)}


@pytest.mark.parametrize("can_bundle", [True, False])
@pytest.mark.parametrize("level", ["quick", "0", "1", "2", "3"])
def test_each_file_is_compiled_once(level, can_bundle):
    bundles = plan(SIZES, level, can_bundle=can_bundle)
    assert sorted(file for bundle in bundles for file in bundle.files) == sorted(SIZES)


def test_the_quick_level_fully_optimizes_only_the_loops_and_the_runtime_library():
    for bundle in plan(SIZES, "quick", can_bundle=True):
        for file in bundle.files:
            assert bundle.flags == ([] if file in LOOPS + RUNTIME else ["-Og"]), file


@pytest.mark.parametrize(
    ("variable", "plain", "compiled"), [("", "1", "quick"), ("quick", "1", "quick"), ("0", "0", "0"), ("2", "2", "2")]
)
def test_the_level_of_each_form(variable, plain, compiled, tmp_path, monkeypatch):
    monkeypatch.setenv("MYPYC_OPT_LEVEL", variable)
    fresh = module_from_spec(build.__spec__)  # the variable is read at import
    build.__spec__.loader.exec_module(fresh)
    levels = []
    fresh._run_mypyc = lambda _directory, level, *_: levels.append(level)
    fresh._run_python = lambda *_: "{}"

    fresh.compile_kernel(tmp_path / "plain")
    assert levels.pop() == plain

    fresh._PACKAGE = tmp_path / "plain" / "blumfeld"  # a small package is faster to copy
    fresh.compile_request_path(tmp_path / "compiled", for_checkout=False)
    assert levels.pop() == compiled


@pytest.mark.parametrize("level", ["0", "1", "2", "3"])
def test_a_numeric_level_applies_to_every_file(level):
    assert not any(bundle.flags for bundle in plan(SIZES, level, can_bundle=True))


@pytest.mark.parametrize("level", ["quick", "0"])
@pytest.mark.parametrize(
    ("size", "runs"), [(MAX_BUNDLE_BYTES - 1, 1), (MAX_BUNDLE_BYTES, 2), (MAX_BUNDLE_BYTES + 1, 2)]
)
def test_the_size_of_a_bundle_is_limited(level, size, runs):
    assert len(plan({"a.c": size, "b.c": 1}, level, can_bundle=True)) == runs


@pytest.fixture
def compile_two_modules(tmp_path, monkeypatch):
    """Return a function that builds with a fake compiler, and returns the flags by the text that was compiled."""
    monkeypatch.chdir(tmp_path)
    sources = ["__native_blumfeld___a.c", "__native_blumfeld___b.c"]
    Path(sources[0]).write_text("int a;")
    Path(sources[1]).write_text("int b;")

    def compile_files(files, extra_postargs=()):
        return [(Path(file).read_text(), extra_postargs) for file in files]

    compiler = SimpleNamespace(compile=compile_files)
    return lambda flags: dict(parallel_compile(compiler, "quick")(sources, extra_postargs=flags))


def test_other_compilers_get_each_file_with_unchanged_flags(compile_two_modules):
    assert compile_two_modules(["/O2"]) == {"int a;": ["/O2"], "int b;": ["/O2"]}


def test_gcc_and_clang_get_a_bundle_whose_flag_comes_last(compile_two_modules, monkeypatch):
    monkeypatch.setattr(c_compiler, "is_gcc_or_clang", lambda command: True)
    bundle = '#include "__native_blumfeld___a.c"\n#include "__native_blumfeld___b.c"\n'
    assert compile_two_modules(["-O2"]) == {bundle: ["-O2", "-Og"]}


@pytest.mark.slow
@pytest.mark.parametrize("name", ["gcc", "clang"])
def test_a_compiler_is_recognized_behind_a_wrapper(name):
    if not (shutil.which(name) and shutil.which("env")):
        pytest.skip(f"needs {name}")
    assert is_gcc_or_clang(["env", name, "-O3", "-fPIC"])


@pytest.mark.slow
def test_another_or_a_missing_compiler_is_not_recognized(tmp_path):
    assert not is_gcc_or_clang([sys.executable, "-c", "print('tcc version 0.9.27')"])
    assert not is_gcc_or_clang([str(tmp_path / "gcc")])
