"""Prints the responses of one broker, or the differences between two brokers.

- `python -m tests.interop.differential HOST:PORT` prints the responses as JSON.
- `python -m tests.interop.differential KAFKA:PORT OURS:PORT` prints the differences as compatibility table rows.
"""

from __future__ import annotations

import argparse
import json
import sys

from tests.interop.differential.compare import differences, rows, unexplained
from tests.interop.differential.play import run_script


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.interop.differential", description=__doc__)
    parser.add_argument("address", nargs="+", help="HOST:PORT of a freshly started broker with node ID 1")
    parser.add_argument("--only", default="", help="Run only the sections whose name contains this text")
    parser.add_argument("--all", action="store_true", help="Also print the documented differences")
    options = parser.parse_args()
    transcripts = [run_script(address, options.only) for address in options.address[:2]]
    if len(transcripts) == 1:
        json.dump(transcripts[0], sys.stdout, indent=1)
        return 0
    found = differences(*transcripts)
    new, stale = unexplained(found, rows())
    for difference in found if options.all else new:
        print(difference)
    for row in stale if not options.only else []:
        print(f"Documented difference not found: {row}")
    print(f"{len(transcripts[0])} steps, {len(found)} differences, {len(new)} of them not in the table")
    return int(bool(new))


if __name__ == "__main__":
    sys.exit(main())
