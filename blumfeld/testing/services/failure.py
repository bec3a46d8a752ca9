"""The error for a program that has failed. It is apart from `program.py`, which is slow to import."""


class ServiceFailed(AssertionError):
    """A program of `run` has exited unexpectedly or stopped reading. The message has the cause and its last lines."""
