"""Finds the lines of the working tree that differ from a commit."""

import re
import subprocess
from pathlib import Path

_HUNK = re.compile(r"@@ -\S+ \+(?P<start>\d+)(,(?P<count>\d+))? @@")
# The prefix and the other options override the user's configuration of Git.
_DIFF = ("diff", "--unified=0", "--find-renames", "--no-color", "--no-ext-diff", "--dst-prefix=b/")


def changed_lines(root: Path, commit: str) -> set[tuple[str, int]]:
    """Return the path and number of each added or changed line in the tracked files of the package.

    A renamed file contributes only the lines that differ from the old file.
    """
    command = ["git", *_DIFF, "--end-of-options", commit, "--", "blumfeld/*.py"]
    done = subprocess.run(command, cwd=root, capture_output=True, encoding="utf-8", check=False)
    if done.returncode:
        raise SystemExit(f"Cannot compare with {commit}: {done.stderr.strip()}. Name a commit of this checkout.")
    lines, path = set(), ""
    for line in done.stdout.split("\n"):
        if line.startswith("+++ b/"):
            path = line.removeprefix("+++ b/")
        elif hunk := _HUNK.match(line):
            start, count = int(hunk["start"]), int(hunk["count"] or 1)
            lines.update((path, number) for number in range(start, start + count))
    return lines
