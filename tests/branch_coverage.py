"""Prints the branch coverage of each package from a JSON report of coverage.py (`make coverage`)."""

import argparse
import json
from collections import Counter
from pathlib import Path, PurePath


def table(report: dict, depth: int) -> list[str]:
    """Return a line for each package that has branches, and one for the total.

    A package includes its subpackages from `depth` levels below `blumfeld` on.
    """
    covered, total = Counter(), Counter()
    for path, file in report["files"].items():
        for name in (".".join(PurePath(path).parent.parts[: depth + 1]), "total"):
            covered[name] += file["summary"]["covered_branches"]
            total[name] += file["summary"]["num_branches"]
    return [
        f"{name:44} {covered[name]:6} of {total[name]:6} branches {covered[name] / total[name]:7.1%}"
        for name in sorted(total)
        if total[name]
    ]


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.branch_coverage", description=__doc__)
    parser.add_argument("report", type=Path)
    parser.add_argument("--depth", type=int, default=2, help="the levels of packages to list separately")
    options = parser.parse_args()
    print(*table(json.loads(options.report.read_text()), options.depth), sep="\n")


if __name__ == "__main__":
    main()
