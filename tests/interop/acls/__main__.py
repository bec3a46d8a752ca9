"""Records Apache Kafka's responses: `python -m tests.interop.acls`."""

from __future__ import annotations

import json
import tempfile
from pathlib import Path

from tests.interop.acls.matrix import RECORDED, run_matrix_on_kafka

if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        responses = run_matrix_on_kafka(Path(directory))
    RECORDED.write_text(json.dumps(responses, indent=1, sort_keys=True) + "\n")
