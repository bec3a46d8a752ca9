"""Records Apache Kafka's responses: `python -m tests.interop.acls`."""

from __future__ import annotations

import json
import tempfile
from pathlib import Path

from tests.interop.acls.matrix import RECORDED, play_kafka

if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        answers = play_kafka(Path(directory))
    RECORDED.write_text(json.dumps(answers, indent=1, sort_keys=True) + "\n")
