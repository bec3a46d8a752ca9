"""Declarations of the Windows functions that the standard library does not expose."""

from __future__ import annotations

import sys

assert sys.platform == "win32"

import ctypes
from ctypes.wintypes import DWORD, HANDLE, LPCWSTR, LPVOID

INVALID_HANDLE = HANDLE(-1).value

kernel32 = ctypes.WinDLL("kernel32", use_last_error=True)
kernel32.CreateFileW.argtypes = (LPCWSTR, DWORD, DWORD, LPVOID, DWORD, DWORD, HANDLE)
kernel32.CreateFileW.restype = HANDLE
kernel32.CreateJobObjectW.argtypes = (LPVOID, LPCWSTR)
kernel32.CreateJobObjectW.restype = HANDLE
kernel32.SetInformationJobObject.argtypes = (HANDLE, ctypes.c_int, LPVOID, DWORD)
kernel32.AssignProcessToJobObject.argtypes = (HANDLE, HANDLE)

ntdll = ctypes.WinDLL("ntdll")
ntdll.NtSuspendProcess.argtypes = ntdll.NtResumeProcess.argtypes = (HANDLE,)


class JobLimits(ctypes.Structure):
    """The Windows structure JOBOBJECT_EXTENDED_LIMIT_INFORMATION, which sets the limits of a job object."""

    _fields_ = (
        ("time_limits", ctypes.c_int64 * 2),
        ("flags", DWORD),
        ("working_set", ctypes.c_size_t * 2),
        ("process_limit", DWORD),
        ("affinity", ctypes.c_size_t),
        ("scheduling", DWORD * 2),
        ("io_counters", ctypes.c_uint64 * 6),
        ("memory_limits", ctypes.c_size_t * 4),
    )
