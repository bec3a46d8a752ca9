"""Imported at interpreter startup to remove the calls that macOS lacks or that are unsafe there."""

import os
import resource
import select
import socket
import sys

REMOVED = {
    os: "eventfd fdatasync fork memfd_create pidfd_open pipe2 posix_fadvise posix_fallocate RWF_NOWAIT"
    " sched_getaffinity splice",
    resource: "prlimit RUSAGE_THREAD",
    select: "epoll",
    socket: "MSG_MORE SO_PEERCRED TCP_CORK TCP_INFO TCP_KEEPIDLE TCP_NOTSENT_LOWAT TCP_QUICKACK TCP_USER_TIMEOUT",
}


def hide_procfs(event, arguments):
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith(("/proc/", "/sys/")):
        if sys._getframe(1).f_globals.get("__name__", "").startswith("psutil"):
            return  # On macOS, psutil gets the same facts from system calls.
        raise FileNotFoundError(2, "No such file or directory", arguments[0])


for module, names in REMOVED.items():
    for name in names.split():
        vars(module).pop(name, None)
sys.modules["uvloop"] = None
sys.addaudithook(hide_procfs)
