"""Tests that code below `launch/` reaches time, randomness, files and sockets only through `env/`.

Imports are checked against an allowlist. Within the allowed modules and the event loop, the functions that open files
or sockets or read a clock are forbidden.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

_PACKAGE = Path(__file__).parents[2] / "blumfeld"
_EXEMPT = {
    "env",
    "console",
    "registry",
    "schemas",
    "web",
    "recovery",
    "checks",
    "launch",
    "node",
    "testing",
    "cli",
    "kernel",
    "__main__.py",
}
"""The exempt packages: `env` itself, those that run above the broker or in another process, and the kernel loader."""

_PURE = {
    "__future__",
    "base64",
    "bisect",
    "collections",
    "contextlib",
    "copy",
    "csv",
    "dataclasses",
    "decimal",
    "difflib",
    "enum",
    "errno",
    "fractions",
    "functools",
    "hashlib",
    "heapq",
    "hmac",
    "inspect",
    "ipaddress",
    "itertools",
    "json",
    "logging",
    "operator",
    "re",
    "re2",
    "struct",
    "types",
    "typing",
    "unicodedata",
    "weakref",
    "zlib",
}
"""Standard modules without I/O. `_SHARED` lists the partly allowed ones."""

_LIBRARIES = {"blumfeld", "construct", "cramjam", "crc32c", "cryptography", "jwt", "xxhash"}

_SHARED = {
    "asyncio": {
        *("AbstractEventLoop", "BaseTransport", "BufferedProtocol", "Protocol", "Transport", "WriteTransport"),
        *("CancelledError", "Condition", "Event", "Future", "Lock", "Semaphore", "Task", "TimerHandle"),
        *("current_task", "ensure_future", "gather", "get_running_loop", "sleep", "timeout"),
        *("wait", "wait_for", "wrap_future"),
    },
    "concurrent.futures": {"Executor", "Future"},
    "fnmatch": {"fnmatchcase"},
    "shlex": {"join"},
    "http": {"HTTPStatus"},
    "importlib": {"import_module", "machinery", "util"},
    "importlib.machinery": {"PathFinder"},
    "importlib.util": {"find_spec", "module_from_spec"},
    "ssl": {
        *("CERT_NONE", "CERT_OPTIONAL", "CERT_REQUIRED", "MemoryBIO", "OP_NO_RENEGOTIATION", "PROTOCOL_TLS_CLIENT"),
        *("PROTOCOL_TLS_SERVER", "Purpose", "SSLCertVerificationError", "SSLContext", "SSLError", "SSLObject"),
        *("SSLWantReadError", "TLSVersion", "VerifyFlags"),
    },
    "sys": {"float_info", "modules", "stdout"},
    "threading": {"Event", "Lock"},
    "urllib.parse": {"parse_qsl", "quote", "unquote", "urlsplit"},
}
"""The allowed names of modules that can also open connections or start threads and processes."""

_FORBIDDEN_NAMES = {"__builtins__", "__import__", "eval", "input", "open"}
"""The forbidden built-in names."""

_FORBIDDEN_ATTRIBUTES = {
    *("add_reader", "add_writer", "connect_read_pipe", "connect_write_pipe", "sendfile", "subprocess_exec"),
    *("create_connection", "create_datagram_endpoint", "create_server", "create_unix_connection", "create_unix_server"),
    *("getaddrinfo", "getnameinfo", "sock_accept", "sock_connect", "sock_recv", "sock_sendall", "subprocess_shell"),
    *("time", "FileHandler"),
}
"""The forbidden attributes of event loops and `logging`. `.time` is forbidden on every object."""

_COMPUTED_IMPORTS = {"blumfeld.protocol.keys", "blumfeld.protocol.checksum"}
"""The modules that may import a computed name. Others must use a name that starts with `blumfeld.`."""


def _files() -> list[Path]:
    checked = [path for path in _PACKAGE.rglob("*.py") if path.relative_to(_PACKAGE).parts[0] not in _EXEMPT]
    checked.remove(_PACKAGE / "protocol" / "native_source.py")  # runs only in the build
    return sorted([*checked, _PACKAGE / "kernel" / "source.py"])


def _module(path: Path) -> str:
    return ".".join(path.relative_to(_PACKAGE.parent).with_suffix("").parts)


def _nodes(node: ast.AST) -> Iterator[ast.AST]:
    """Yield all descendant nodes except those under `if TYPE_CHECKING`."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.If) and isinstance(child.test, ast.Name) and child.test.id == "TYPE_CHECKING":
            for other in child.orelse:
                yield other
                yield from _nodes(other)
        else:
            yield child
            yield from _nodes(child)


def _may_import(name: str) -> bool:
    return name in _SHARED or name.split(".")[0] in _PURE | _LIBRARIES


def find_violations(source: str, module: str = "") -> list[str]:
    """Return each use of I/O in `source` that only `env/` may have, as `line: description`."""
    return [
        f"{getattr(node, 'lineno', 0)}: {what}"
        for node in _nodes(ast.parse(source))
        for what in _violations_of(node, module)
    ]


def _violations_of(node: ast.AST, module: str) -> Iterator[str]:
    match node:
        case ast.Import(names):
            yield from (f"imports {alias.name}" for alias in names if not _may_import(alias.name))
            yield from (f"renames {alias.name}" for alias in names if alias.name in _SHARED and alias.asname)
        case ast.ImportFrom(name, names, level):
            if level or not _may_import(name or ""):
                yield f"imports {name}"
            allowed = _SHARED.get(name or "")
            yield from (
                f"imports {name}.{alias.name}" for alias in names if allowed is not None and alias.name not in allowed
            )
        case ast.Attribute(ast.Name(owner), attribute) if owner in _SHARED and attribute not in _SHARED[owner]:
            yield f"uses {owner}.{attribute}"
        case ast.Attribute(_, attribute) if attribute in _FORBIDDEN_ATTRIBUTES:
            yield f"uses .{attribute}"
        case ast.Name(name) if name in _FORBIDDEN_NAMES:
            yield f"uses {name}"
        case ast.Call(ast.Name("import_module") | ast.Attribute(_, "import_module"), [argument, *_]):
            if module not in _COMPUTED_IMPORTS and not _is_of_our_package(argument):
                yield "imports a computed name"


def _is_of_our_package(argument: ast.expr) -> bool:
    """Return whether the argument is a string or f-string that starts with `blumfeld.`."""
    first = argument.values[0] if isinstance(argument, ast.JoinedStr) else argument
    return isinstance(first, ast.Constant) and str(first.value).startswith("blumfeld.")


def test_only_env_uses_time_randomness_files_and_sockets() -> None:
    assert [
        f"{path.relative_to(_PACKAGE)}:{violation}"
        for path in _files()
        for violation in find_violations(path.read_text(), _module(path))
    ] == []


@pytest.mark.parametrize(
    "source",
    [
        "import os.path",
        "import os as harmless",
        "from os import path",
        "from time import monotonic",
        "import pathlib",
        "import io",
        "import _io",
        "import posix",
        "import codecs",
        "import uuid",
        "import secrets",
        "import datetime",
        "from datetime import datetime",
        "import builtins",
        "from . import clock",
        "import asyncio as a",
        "from asyncio import open_connection",
        "asyncio.start_server(serve)",
        "from concurrent.futures import ProcessPoolExecutor",
        "from threading import Timer",
        "import importlib as i",
        "importlib.import_module('os')",
        "import_module(f'{name}')",
        "import importlib.resources",
        "__import__('os')",
        "x = open('f')",
        "opened = map(open, names)",
        "now = asyncio.get_running_loop().time()",
        "self._loop.create_server(make)",
        "logging.FileHandler('f')",
        "if TYPE_CHECKING:\n    pass\nelse:\n    import os",
        "def later():\n    import random",
    ],
)
def test_checker_detects_direct_io(source: str) -> None:
    assert len(find_violations(source)) == 1


def test_checker_allows_env_calls_and_type_checking_imports() -> None:
    assert find_violations("if TYPE_CHECKING:\n    from random import Random\nimport asyncio\n") == []
    assert find_violations("self.disk.open('f')\nself.clock.now()\nasyncio.sleep(1)\n") == []
    assert (
        find_violations("importlib.import_module(f'blumfeld.broker.api.{name}')\nfrom blumfeld.env import clock\n")
        == []
    )
