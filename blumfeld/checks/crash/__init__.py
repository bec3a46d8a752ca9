"""`blumfeld crash-test`: run a service under faults, and compare its effects with those of clean runs."""

from collections.abc import Sequence


class NotChecked(Exception):
    """A run cannot say whether the service is correct.

    Args:
        applies: False if the scenario does not concern this service, so that `--strict` accepts it.
        output: The last lines that the service printed.
    """

    def __init__(self, reason: str, *, applies: bool = True, output: Sequence[str] = ()) -> None:
        super().__init__(reason)
        self.applies, self.output = applies, output


class OriginalReached(Exception):
    """The service has reached the original database of `--postgres`. This ends the crash test with exit code 1."""
