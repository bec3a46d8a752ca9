"""Hypothesis settings for the message tests."""

from __future__ import annotations

import os
from typing import Any, TypeVar

from hypothesis import HealthCheck, settings

_Test = TypeVar("_Test")

EXAMPLES = int(os.environ.get("MESSAGE_EXAMPLES", "4"))
"""The number of examples for each of about 660 message versions. Set MESSAGE_EXAMPLES=200 for a long run."""


def sized(test: _Test) -> _Test:
    """Limit a Hypothesis test to `EXAMPLES` examples."""
    limits: Any = settings(max_examples=EXAMPLES, deadline=None, database=None, suppress_health_check=list(HealthCheck))
    sized_test: _Test = limits(test)
    return sized_test
