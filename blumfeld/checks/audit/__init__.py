"""The audit: find client behaviour that passes in a test and causes harm in production."""

from typing import Final

AUDIT_VARIABLE: Final = "BLUMFELD_AUDIT"
"""The variable in which `blumfeld run --audit` passes the URL of its cluster's control port to the pytest plugin."""
