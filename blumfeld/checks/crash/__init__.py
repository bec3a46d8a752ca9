"""`blumfeld crash-test`: run a service under faults, and compare its effects with those of clean runs."""


class NotChecked(Exception):
    """A run cannot say whether the service is correct. The message gives the reason."""
