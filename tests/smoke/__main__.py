"""Build the wheel, install it into new environments and test it there: `python -m tests.smoke [VARIANT...]`.

Only the standard library is imported here, so that the development environment cannot hide a missing dependency.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Callable
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
EXTRAS = ("tls", "oauth")
TEST_TOOLS = ("confluent-kafka", "freezegun", "pytest-timeout")
DEBIAN_12_PYTEST = ("pytest==7.2.1", "pluggy==1.0.0")
OLD_INDIRECT_DEPENDENCIES = ("h11==0.12.0", "markupsafe==2.1.2")
FASTAPI_SERVICE = ("fastapi==0.100.0", "starlette==0.27.0", "uvicorn==0.22.0", "anyio==3.7.1")
NOBODY = {"user": 65534, "group": 65534, "extra_groups": []}
WITH_MACOS_FILE_LIMIT = ("sh", "-c", 'ulimit -Sn 256 && exec "$@"', "sh")
WINDOWS_PYTHON = "3.12"
STEP_TIMEOUT_S = 1200


def run(*command: object, **options: Any) -> None:
    subprocess.run([str(word) for word in command], check=True, timeout=STEP_TIMEOUT_S, **options)


def pip(*arguments: object, python: Path | None = None, **variables: str) -> None:
    target = ("--python", python) if python else ()
    environment = {**os.environ, "PIP_ROOT_USER_ACTION": "ignore", **variables}
    run(sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", *target, *arguments, env=environment)


def require(*programs: str) -> None:
    if missing := [program for program in programs if not shutil.which(program)]:
        sys.exit(f"This variant needs {' and '.join(missing)}. Install that, or select other variants.")


def requirements(*extras: str) -> list[str]:
    """Return the requirements of the extras, or those of the package itself if no extra is given."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    return [item for extra in extras for item in project["optional-dependencies"][extra]] or project["dependencies"]


def lowest(items: list[str]) -> list[str]:
    return [item.replace(">=", "==", 1) for item in items]


def new_environment(directory: Path, python: str = sys.executable) -> Path:
    run(python, "-m", "venv", "--without-pip", directory / "venv")
    return directory / ("venv/Scripts/python.exe" if os.name == "nt" else "venv/bin/python")


def run_tests(directory: Path, suites: list[str], *python: object, **options: Any) -> None:
    """Run suites outside the source tree, where only the installed package can be imported."""
    work = directory / suites[0]
    work.mkdir()
    for suite in suites:
        shutil.copy(HERE / f"{suite}.py", work / f"test_{suite}.py")
    shutil.copy(ROOT / "README.md", work)
    if "user" in options:
        os.chown(work, options["user"], options["group"])
    arguments = ("-q", "--tb=short", "--timeout=300", "--basetemp=tmp", "--durations=3")
    run(*python, "-m", "pytest", *arguments, cwd=work, **options)


def unprivileged_python() -> str:
    """Return a supported interpreter that the user `nobody` can run. One under /root is usually inaccessible."""
    for python in (os.path.realpath(sys.executable), "/usr/bin/python3"):
        try:
            run(python, "-c", "import tomllib, venv", cwd="/", **NOBODY)
        except (OSError, subprocess.CalledProcessError):
            continue
        return python
    sys.exit("No Python 3.11 or newer can be run by the user `nobody`. Install one, or run this as a regular user.")


def minimal(directory: Path, wheel: Path) -> None:
    """The lowest dependencies and a regular user: without extras, with them as on macOS, and beside FastAPI 0.100."""
    is_root = os.getuid() == 0
    python = new_environment(directory, unprivileged_python() if is_root else sys.executable)
    user = {**NOBODY, "env": {"PATH": os.defpath, "LANG": "C.UTF-8"}} if is_root else {}
    floors = (*lowest(requirements()), *OLD_INDIRECT_DEPENDENCIES, *DEBIAN_12_PYTEST)
    pip("install", wheel, *floors, *TEST_TOOLS, "gevent", python=python)
    run_tests(directory, ["plain_install", "web_servers"], python, **user)
    pip("install", *floors, *lowest(requirements(*EXTRAS, "patterns", "postgres", "schemas")), python=python)
    [packages] = directory.glob("venv/lib/python*/site-packages")
    shutil.copy(HERE / "no_linux_calls.py", packages)
    (packages / "no_linux_calls.pth").write_text("import no_linux_calls\n")
    run(python, "-c", "import select; assert not hasattr(select, 'epoll')")
    run(python, "-I", "-c", "from blumfeld.env.platform import system; assert system.ALLOWS_OVERLAPPING_BINDS")
    run_tests(directory, ["every_platform", "extras"], *WITH_MACOS_FILE_LIMIT, python, **user)
    # The resolver fails if the wheel does not accept the service's pins.
    pip("install", wheel, *FASTAPI_SERVICE, python=python)
    run(python, "-c", "import fastapi; fastapi.FastAPI()")
    run_tests(directory, ["web_servers"], python, **user)


def latest(directory: Path, wheel: Path) -> None:
    """This Python with the newest dependencies and the compiled modules, for which it builds its own wheel."""
    python = new_environment(directory)
    pip("install", f"{ROOT}[{','.join(EXTRAS)}]", "pytest", *TEST_TOOLS, python=python, BLUMFELD_KERNEL="compiled")
    run(python, "-I", "-c", "from blumfeld.kernel import IS_COMPILED; assert IS_COMPILED")
    run_tests(directory, ["every_platform"], python)


def native(directory: Path, wheel: Path) -> None:
    """The pure Python wheel with this Python and the newest dependencies. It also runs on macOS and Windows."""
    python = new_environment(directory)
    pip("install", f"{wheel}[{','.join(EXTRAS)}]", "pytest", *TEST_TOOLS, python=python)
    run_tests(directory, ["every_platform"], python)


def conda(directory: Path, wheel: Path) -> None:
    """The newest Python of conda-forge with the newest dependencies."""
    require("micromamba")
    run("micromamba", "create", "-qy", "-p", directory / "conda", "-c", "conda-forge", "python", "pip")
    python = directory / "conda/bin/python"
    run(python, "--version")
    # An older pip may not run on this Python, so its own pip is used.
    run(python, "-m", "pip", "--quiet", "install", f"{wheel}[{','.join(EXTRAS)}]", "pytest", *TEST_TOOLS)
    run_tests(directory, ["every_platform"], python)


def wine(directory: Path, wheel: Path) -> None:
    """Python for Windows under Wine, in a virtual environment."""
    require("micromamba", "wine", "wineserver", "gcc", "setarch")
    base = directory / "windows"
    create = ("micromamba", "create", "-qy", "-p", base, "-c", "conda-forge", "--platform", "win-64")
    run(*create, f"python={WINDOWS_PYTHON}", env={**os.environ, "CONDA_OVERRIDE_WIN": "10"})
    adapt_to_wine_8(base)
    environment = {
        **os.environ,
        "WINEPREFIX": str(directory / "prefix"),
        "WINEPATH": f"Z:{base};Z:{base}/Library/bin".replace("/", "\\"),
        "WINEDEBUG": "-all,err+virtual",
        "WINEDLLOVERRIDES": "mscoree,mshtml=;winemenubuilder.exe=",
        "LANG": "C.UTF-8",
    }
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    launcher = without_address_randomization()
    # Python under Wine starts only if its standard streams are pipes.
    piped = (*launcher, "bash", "-o", "pipefail", "-c", 'echo | wine "$@" 2>&1 | cat', "wine")
    try:
        run(*launcher, "wine", "winecfg", "-v", "win10", env=environment)
        run(*piped, base / "python.exe", "-m", "venv", "--without-pip", "venv", cwd=directory, env=environment)
        # pip evaluates markers for the platform it runs on, so the dependencies for Windows are listed here.
        needed = [item for item in (*requirements(), *requirements(*EXTRAS)) if "!= 'win32'" not in item]
        install = ("install", "--target", directory / "venv/Lib/site-packages", "--no-compile", "--no-warn-conflicts")
        target = ("--platform", "win_amd64", "--python-version", WINDOWS_PYTHON, "--only-binary", ":all:")
        pip(*install, *target, *needed, "colorama", "pytest", *TEST_TOOLS)
        pip(*install, "--no-deps", "--upgrade", wheel)
        run_tests(directory, ["every_platform"], *piped, directory / "venv/Scripts/python.exe", env=environment)
    finally:
        subprocess.run(["wineserver", "--kill"], env=environment, check=False)  # affects only this prefix


def without_address_randomization() -> tuple[str, ...]:
    """Return the prefix of a command whose processes have their heap at a fixed address.

    Windows keeps a page of shared data at 0x7ffe0000. Wine without its preloader, as Debian installs it, cannot reserve
    that address, and Linux starts the heap at random within 1 GiB above 0x7d000000. If the heap covers the page, the
    new process exits, and `CreateProcess` fails with WinError 1359.
    """
    prefix = ("setarch", "--addr-no-randomize")
    if subprocess.run([*prefix, "true"], check=False).returncode == 0:
        return prefix
    print("Address randomization stays on, as in a container, so Wine can fail with WinError 1359.", flush=True)
    return ()


def adapt_to_wine_8(base: Path) -> None:
    """Remove a module that aborts Wine 8, and supply a DLL that extensions written in Rust import."""
    (base / "DLLs/_wmi.pyd").unlink()
    (base / "b.def").write_text("LIBRARY bcryptprimitives.dll\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n")
    run("gcc", "-xc", "-c", "-fno-ident", "-o", "b.o", "-", input=b"int x = 1;", cwd=base)
    run("objcopy", "-O", "pe-x86-64", "-j", ".data", "b.o", "b.obj", cwd=base)
    run("ld", "-m", "i386pep", "--shared", "-e", "0", "-o", "bcryptprimitives.dll", "b.obj", "b.def", cwd=base)


VARIANTS: dict[str, Callable[[Path, Path], None]] = {f.__name__: f for f in (minimal, latest, native, conda, wine)}


def main(names: list[str]) -> None:
    if not set(names) <= set(VARIANTS):
        sys.exit("The variants are:\n" + "\n".join(f"  {name:8} {f.__doc__}" for name, f in VARIANTS.items()))
    os.umask(0o022)
    failed = []
    with tempfile.TemporaryDirectory(prefix="blumfeld-smoke-") as temporary:
        scratch = Path(temporary)
        scratch.chmod(0o755)
        # Without compiled modules, one wheel fits every Python and platform.
        pip("wheel", "--no-deps", "--wheel-dir", scratch, ROOT, BLUMFELD_KERNEL="interpreted")
        [wheel] = scratch.glob("*.whl")
        for name in names or VARIANTS:
            print(f"== {name}: {VARIANTS[name].__doc__}", flush=True)
            started = time.monotonic()
            (scratch / name).mkdir()
            try:
                VARIANTS[name](scratch / name, wheel)
            except subprocess.SubprocessError as error:
                print(error)
                failed.append(name)
            print(f"== {name} took {time.monotonic() - started:.0f} s", flush=True)
    if failed:
        sys.exit(f"Failed variants: {', '.join(failed)}")


if __name__ == "__main__":
    main(sys.argv[1:])
