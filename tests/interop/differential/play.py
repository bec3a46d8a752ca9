"""Runs all sections of the differential script in order."""

from __future__ import annotations

from typing import Any

from tests.interop.differential import (
    cluster,
    configs,
    consumer_groups,
    groups,
    quotas,
    records,
    shapes,
    share_groups,
    streams_groups,
    topics,
    transactions,
)
from tests.interop.differential.script import Script

SECTIONS = (
    *cluster.SECTIONS,
    *topics.SECTIONS,
    *configs.SECTIONS,
    *quotas.SECTIONS,
    *records.SECTIONS,
    *groups.SECTIONS,
    *consumer_groups.SECTIONS,
    *share_groups.SECTIONS,
    *streams_groups.SECTIONS,
    *transactions.SECTIONS,
    *shapes.SECTIONS,
)


def run_script(address: str, only: str = "") -> dict[str, Any]:
    """Run the script against a freshly started broker and return the responses by step."""
    script = Script(address)
    try:
        for section in SECTIONS:
            if only in section.__name__:
                section(script)
    finally:
        script.close()
    return script.steps
