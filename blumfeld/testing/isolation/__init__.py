"""The isolation of tests that share a `Cluster`. It works with any test framework."""

from typing import Final

TOPICS: Final = "topics"
RESET: Final = "reset"
RECORDS: Final = "records"
MODES: Final = (TOPICS, RESET, RECORDS)
