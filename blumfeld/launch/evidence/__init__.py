"""The analysis of observed client behaviour: the explanations of chaos failures and the findings of the audit."""

from typing import Final

AUDIT_VARIABLE: Final = "BLUMFELD_AUDIT"
"""The variable in which `blumfeld run --audit` passes the URL of its cluster's control port to the pytest plugin."""
