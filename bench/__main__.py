"""Runs one or several benchmarks: `python -m bench [NAME] [options]`.

NAME is broker, workloads, background, tls, topics, neighbours, cluster, scale, transactions, rebalance, protocol,
storage, kernel, overhead, client, fixture, snapshots, topic_churn, metrics, console, registry, or all. Without a name,
the single-broker benchmarks run (broker, topics, protocol).

`python -m bench NAME --help` lists the options of one benchmark. Without a name, or with `all`, only the common options
are accepted: `--alone`, `--range` and `--patience SECONDS`.
"""

from __future__ import annotations

import argparse
import importlib
import sys

from bench.options import add_common

COMPARED_WITH_KAFKA = (
    "broker",
    "workloads",
    "background",
    "tls",
    "topics",
    "neighbours",
    "cluster",
    "scale",
    "transactions",
    "rebalance",
)
STANDALONE = (
    "protocol",
    "storage",
    "kernel",
    "overhead",
    "client",
    "fixture",
    "snapshots",
    "topic_churn",
    "metrics",
    "console",
    "registry",
)
ONE_BROKER = ("broker", "topics", "protocol")
COLD_JVM = "Apache Kafka's JVM is cold in this benchmark. `python -m bench workloads` compares with a warm JVM.\n"
ALIASES = {"floor": "overhead", "kit": "snapshots", "meter": "metrics", "settling": "rebalance"}
"""The former names of benchmarks, which still work."""


def run(name: str, arguments: list[str]) -> int:
    """Run one benchmark with the given command-line arguments, and return its exit code."""
    print(f"\n## {name}\n", flush=True)
    if name in COMPARED_WITH_KAFKA and name not in ("workloads", "background") and "--alone" not in arguments:
        print(COLD_JVM, flush=True)
    sys.argv = [f"bench {name}", *arguments]
    code: int | None = importlib.import_module(f"bench.{name}").main()
    return code or 0


def main(arguments: list[str]) -> int:
    """Run the selected benchmarks and return the highest exit code."""
    name, rest = (arguments[0], arguments[1:]) if arguments and not arguments[0].startswith("-") else ("", arguments)
    name = ALIASES.get(name, name)
    if name in COMPARED_WITH_KAFKA + STANDALONE:
        return run(name, rest)
    if name not in ("", "all"):
        print(__doc__, file=sys.stderr)
        return 2
    parser = argparse.ArgumentParser(prog="bench", description=__doc__)
    add_common(parser)
    parser.parse_args(rest)  # Report invalid options before measuring anything.
    names = ONE_BROKER if not name else COMPARED_WITH_KAFKA + STANDALONE
    return max(run(each, rest if each in COMPARED_WITH_KAFKA else []) for each in names)


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
