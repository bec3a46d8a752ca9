"""Fixtures of the suite that `python -m bench suite` times. Every test has a new topic, producer and group."""

import json
import os
from uuid import uuid4

import pytest


@pytest.fixture(scope="session")
def servers(request):
    """Return the address of a running broker, or start one with Blumfeld's plugin."""
    return os.environ.get("RUNNING_BROKER") or request.getfixturevalue("kafka_bootstrap_servers")


@pytest.fixture(params=[1, 3], ids="{}-partitions".format)
def partitions(request):
    return request.param


@pytest.fixture(params=[1, 2, 5, 20, 100], ids="{}-orders".format)
def orders(request):
    """Return keys and JSON values."""
    return [
        (f"customer-{number % 4}".encode(), json.dumps({"id": str(uuid4()), "total": f"{number}.20"}).encode())
        for number in range(request.param)
    ]
