"""Storage for golden frames: one request and response for each API and version that a client uses.

`tests/interop/record_golden.py` generates the files. Frames are stored without their size prefixes.
"""

from __future__ import annotations

import json
from functools import cache
from pathlib import Path
from typing import NamedTuple

from blumfeld.protocol.frame import decode_request_header
from blumfeld.protocol.keys import ApiKey

FOLDER = Path(__file__).parent


class Exchange(NamedTuple):
    """One request and its response."""

    key: ApiKey
    version: int
    request: bytes
    response: bytes

    @property
    def client_id(self) -> str:
        return decode_request_header(self.request)[0].client_id or ""

    @property
    def size(self) -> int:
        return len(self.request) + len(self.response)


def clients() -> list[str]:
    return sorted(file.stem for file in FOLDER.glob("*.json"))


@cache
def golden(client: str) -> tuple[Exchange, ...]:
    """Return all exchanges recorded for a client."""
    recorded = json.loads((FOLDER / f"{client}.json").read_text())
    return tuple(
        Exchange(ApiKey[one["api"]], one["version"], bytes.fromhex(one["request"]), bytes.fromhex(one["response"]))
        for one in recorded["exchanges"]
    )


def write(client: str, release: str, broker: str, exchanges: list[Exchange]) -> None:
    """Write a client's exchanges, one per line so that recordings are easy to diff."""
    lines = (
        json.dumps(
            {
                "api": exchange.key.name,
                "version": exchange.version,
                "request": exchange.request.hex(),
                "response": exchange.response.hex(),
            }
        )
        for exchange in exchanges
    )
    head = f'{{"client": {json.dumps(release)}, "broker": {json.dumps(broker)}, "exchanges": [\n'
    (FOLDER / f"{client}.json").write_text(head + ",\n".join(lines) + "\n]}\n")
