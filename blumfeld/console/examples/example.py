"""Find an example value of a registered schema.

Invariant: an example is offered only if the produce form's encoder accepts its text.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final, cast

from blumfeld.client import exact_json
from blumfeld.console.examples.limits import MAX_CHARS
from blumfeld.schemas.dependencies import require
from blumfeld.schemas.serde import Encoder

MAX_BRANCHES: Final = 3
"""The number of alternatives of a JSON schema's `oneOf` and `anyOf` that are tried."""


def example_text(encoder: Encoder, now_ms: int) -> str | None:
    """Return an example as JSON text, or None if no valid one was found. Times in it are close to `now_ms`.

    The example has every field if possible, and otherwise only the required ones. Raises `MissingDependencyError`.
    """
    if encoder.schema.schema_type == "JSON":
        require("JSON Schema", "jsonschema")
    for build in _candidates(encoder, now_ms // 1000):
        with suppress(ValueError, RecursionError):
            text = to_form_text(build())
            if len(text) <= MAX_CHARS:
                encoder.encode(exact_json.loads(text))  # `parse` could take a rejected value for a string
                return text
    return None


def to_form_text(value: Any) -> str:
    """Format a value as indented JSON that a page shows unchanged."""
    text = exact_json.dumps(value, indent=2, ensure_ascii=False)
    return text if text.replace("\n", "").isprintable() else exact_json.dumps(value, indent=2)


def _candidates(encoder: Encoder, now_s: int) -> Iterator[Callable[[], Any]]:
    codec = cast("Any", encoder.codec)
    now = datetime.fromtimestamp(now_s, UTC).isoformat().replace("+00:00", "Z")
    for is_minimal in False, True:
        if codec.schema_type == "AVRO":
            from blumfeld.console.examples import avro

            yield partial(avro.build, codec, now_s, is_minimal=is_minimal)
        elif codec.schema_type == "PROTOBUF":
            from blumfeld.console.examples import protobuf

            yield partial(protobuf.build, codec, now, is_minimal=is_minimal)
        else:
            from blumfeld.console.examples import json_schema

            for branch in range(MAX_BRANCHES):
                yield partial(json_schema.build, codec, now, is_minimal=is_minimal, branch=branch)
