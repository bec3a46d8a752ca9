"""Run a module against the newest wheel in `dist/`: `python -m tests.compiled MODULE [ARGUMENT...]`.

The wheel is installed into a new environment that shares this one's other packages. The module runs in a copy of the
checkout without `blumfeld/`. `BLUMFELD_REQUEST_PATH=compiled` stops any process that would run interpreted.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from bench.bytecode import keep_bytecode
from tests.smoke.__main__ import ROOT, new_environment, pip


def main(arguments: list[str]) -> int:
    wheels = list(ROOT.glob(f"dist/blumfeld-*-cp{sys.version_info.major}{sys.version_info.minor}-*.whl"))
    if not wheels:
        sys.exit("dist/ has no compiled wheel for this Python. Run `make wheel`.")
    keep_bytecode()
    with tempfile.TemporaryDirectory(prefix="blumfeld-compiled-") as temporary:
        scratch = Path(temporary)
        python = new_environment(scratch)
        pip("install", "--no-deps", "--no-compile", max(wheels, key=os.path.getmtime), python=python)
        [packages] = scratch.glob("venv/lib/python*/site-packages")
        (packages / "shared.pth").write_text("".join(f"{path}\n" for path in sys.path if "site-packages" in path))

        def ignore(directory: str, names: list[str]) -> list[str]:
            if Path(directory) == ROOT:
                return [name for name in names if name in ("blumfeld", "build", "dist") or name.startswith(".")]
            return ["__pycache__"]

        tree = shutil.copytree(ROOT, scratch / "checkout", ignore=ignore)
        environment = {**os.environ, "BLUMFELD_REQUEST_PATH": "compiled"}
        environment.pop("BLUMFELD_KERNEL", None)
        return subprocess.run([python, "-m", *arguments], cwd=tree, env=environment, check=False).returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
