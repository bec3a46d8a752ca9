"""Chaos mode and the audit outside the brokers: running them, and analysing the observed client behaviour."""

from typing import Final

AUDIT_VARIABLE: Final = "BLUMFELD_AUDIT"
"""The variable in which `blumfeld run --audit` passes the URL of its cluster's control port to the pytest plugin."""
