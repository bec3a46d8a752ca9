"""POSIX file semantics on Windows: positional I/O, and renaming or removing files that are open.

Windows renames or removes an open file only if it was opened with FILE_SHARE_DELETE. Even then, Windows can neither
replace the open file nor rename its directory. This module therefore tracks the open files. Before an open file is
replaced, this module renames it to a temporary name. When a directory is renamed, its files are closed and reopened
with the same descriptor numbers.

Invariant: a descriptor is used only under its own lock, and `_names_lock` is taken before any such lock.
"""

from __future__ import annotations

import sys

assert sys.platform == "win32"

import _winapi
import msvcrt
import os
import re
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from itertools import count
from typing import Final

_SHARE_READ_WRITE_DELETE: Final = 7
_CREATE_NEW, _OPEN_EXISTING, _OPEN_ALWAYS = 1, 3, 4
_MAX_PLAIN_PATH: Final = 240
"""The maximum length of a path that is used without Windows' extended-length prefix.

Without the prefix, a directory's path is limited to 247 characters.
"""
_DEVICE_NAME: Final = re.compile(r"[\\/](con|prn|aux|nul|com\d|lpt\d)\.", re.IGNORECASE)
"""The pattern of file names that Windows treats as devices, such as `aux.events-0`.

Such a name refers to a regular file only in a path with the extended-length prefix.
"""
_RETRY_DELAYS_S: Final = (0.001, 0.005, 0.02, 0.1, 0.25, 0.5, 1.0)


class _OpenFile:
    __slots__ = ("flags", "lock", "path")

    def __init__(self, path: str, flags: int) -> None:
        self.path = path
        """The open file's normalized path, or an empty string once the file has been removed."""
        self.flags = flags
        self.lock = threading.Lock()


_files: dict[int, _OpenFile] = {}
_names_lock = threading.Lock()
_aside_numbers = count()


def _absolute(path: str) -> str:
    return os.path.normpath(os.path.join(os.getcwd(), path))  # `abspath` would turn some names into devices


def _key(path: str) -> str:
    return os.path.normcase(_absolute(path))


def native_path(path: str) -> str:
    """Return `path` in a form that Windows can open.

    The extended-length prefix is added if the path is long or contains a reserved device name, such as `CON`.
    """
    absolute = _absolute(path)
    if absolute.startswith("\\\\?\\") or (len(absolute) <= _MAX_PLAIN_PATH and not _DEVICE_NAME.search(absolute)):
        return path
    return f"\\\\?\\UNC{absolute[1:]}" if absolute.startswith("\\\\") else f"\\\\?\\{absolute}"


def open_shared(path: str, flags: int) -> int:
    access = _winapi.GENERIC_READ | (_winapi.GENERIC_WRITE if flags & (os.O_RDWR | os.O_WRONLY) else 0)
    creation = (_CREATE_NEW if flags & os.O_EXCL else _OPEN_ALWAYS) if flags & os.O_CREAT else _OPEN_EXISTING
    try:
        handle = _create_file(native_path(path), access, creation)
    except OSError as error:
        raise OSError(error.errno, error.strerror, path) from None
    try:
        return msvcrt.open_osfhandle(handle, os.O_NOINHERIT)
    except OSError:
        _winapi.CloseHandle(handle)
        raise


def _create_file(path: str, access: int, creation: int) -> int:
    """Open or create a file with CreateFileW and return its Windows handle.

    `_winapi.CreateFile` is not used because it fails for non-ASCII paths before Python 3.13.
    """
    import ctypes

    from blumfeld.env.platform.windows_api import INVALID_HANDLE, kernel32

    handle: int = kernel32.CreateFileW(path, access, _SHARE_READ_WRITE_DELETE, None, creation, 0, None)
    if handle == INVALID_HANDLE:
        raise ctypes.WinError(ctypes.get_last_error())
    return handle


def open_file(path: str, flags: int, mode: int = 0o644) -> int:
    with _names_lock:
        fd = open_shared(path, flags)
        _files[fd] = _OpenFile(_key(path), flags & ~(os.O_CREAT | os.O_EXCL))
    return fd


def close_file(fd: int) -> None:
    with _names_lock:
        file = _files.pop(fd)
    with file.lock:
        os.close(fd)


def _lock_of(fd: int) -> threading.Lock:
    file = _files.get(fd)
    return threading.Lock() if file is None else file.lock  # the operation on a closed file then fails with EBADF


def pread(fd: int, size: int, position: int) -> bytes:
    with _lock_of(fd):
        os.lseek(fd, position, os.SEEK_SET)
        return os.read(fd, size)


def pwrite(fd: int, data: bytes | bytearray | memoryview, position: int) -> int:
    with _lock_of(fd):
        os.lseek(fd, position, os.SEEK_SET)
        return os.write(fd, data)


def resize(fd: int, size: int) -> None:
    with _lock_of(fd):
        os.ftruncate(fd, size)


def sync_file(fd: int) -> None:
    with _lock_of(fd):
        if fd not in _files or _files[fd].flags & (os.O_RDWR | os.O_WRONLY):  # flushing needs write access
            os.fsync(fd)


def remove(path: str) -> None:
    with _names_lock:
        path = _move_aside_if_open(path) or path
    _retry(os.remove, path)  # Waiting under the lock would block every thread that opens a file.


def remove_directory(path: str) -> None:
    _retry(os.rmdir, path)


def replace(source: str, target: str) -> None:
    with _names_lock:
        if os.path.isdir(native_path(source)):
            _rename_directory(source, target)
            return
        aside = _move_aside_if_open(target) if os.path.exists(native_path(source)) else None
        _retry(os.replace, source, target)
        _record_rename(source, _key(target))
        if aside is not None:
            _retry(os.remove, aside)


def _move_aside_if_open(path: str) -> str | None:
    """Rename an open file to a temporary name and return the new path. Return None if it is not open.

    This frees the name before the file is removed or replaced, because some file systems keep the name of a removed
    file until it is closed. Recovery removes leftover `.deleted` files.
    """
    key = _key(path)
    if not any(file.path == key for file in _files.values()):
        return None
    aside = f"{path}.{os.getpid()}-{next(_aside_numbers)}.deleted"
    _retry(os.replace, path, aside)
    _record_rename(path, "")
    return aside


def _record_rename(path: str, new_key: str) -> None:
    key = _key(path)
    for file in _files.values():
        if file.path == key:
            file.path = new_key


def _rename_directory(source: str, target: str) -> None:
    old, new = _key(source) + os.sep, _key(target) + os.sep
    inside = {fd: file for fd, file in _files.items() if file.path.startswith(old)}
    with ExitStack() as stack:
        placeholder = os.open(os.devnull, os.O_RDONLY)  # writes fail if a file cannot be reopened
        stack.callback(os.close, placeholder)
        for fd, file in inside.items():
            stack.enter_context(file.lock)
            os.dup2(placeholder, fd, inheritable=False)
            stack.callback(_reopen, fd, file)
        _retry(os.replace, source, target)
        for file in inside.values():
            file.path = new + file.path.removeprefix(old)


def _reopen(fd: int, file: _OpenFile) -> None:
    reopened = open_shared(file.path, file.flags)
    os.dup2(reopened, fd, inheritable=False)
    os.close(reopened)


def _retry(operation: Callable[..., None], *paths: str) -> None:
    """Run a file operation, retrying on PermissionError for about two seconds.

    The error occurs while another process, such as a virus scanner, has the file open.
    """
    native = [native_path(path) for path in paths]
    for delay_s in _RETRY_DELAYS_S:
        try:
            operation(*native)
        except PermissionError:
            time.sleep(delay_s)
        else:
            return
    operation(*native)
