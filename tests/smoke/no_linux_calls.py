"""Imported at interpreter startup to emulate macOS: give Blumfeld that name, and remove missing or unsafe calls."""

import fcntl
import os
import resource
import select
import socket
import sys
from types import ModuleType

REMOVED = {
    fcntl: "F_GETPIPE_SZ F_SETPIPE_SZ",
    os: "eventfd fdatasync fork memfd_create pidfd_open pipe2 posix_fadvise posix_fallocate RWF_NOWAIT"
    " sched_getaffinity splice",
    resource: "prlimit RUSAGE_THREAD",
    select: "epoll",
    socket: "MSG_MORE SO_PEERCRED TCP_CORK TCP_INFO TCP_KEEPIDLE TCP_NOTSENT_LOWAT TCP_QUICKACK TCP_USER_TIMEOUT",
}


class SysOfMacos(ModuleType):
    @property
    def platform(self):
        """Name macOS only to Blumfeld. The standard library and psutil would import modules that Linux lacks."""
        return "darwin" if sys._getframe(1).f_globals.get("__name__", "").startswith("blumfeld.") else "linux"


def hide_procfs(event, arguments):
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith(("/proc/", "/sys/")):
        if sys._getframe(1).f_globals.get("__name__", "").startswith("psutil"):
            return  # On macOS, psutil gets the same facts from system calls.
        raise FileNotFoundError(2, "No such file or directory", arguments[0])


for module, names in REMOVED.items():
    for name in names.split():
        vars(module).pop(name, None)
sys.modules["uvloop"] = None
sys.__class__ = SysOfMacos
sys.addaudithook(hide_procfs)
