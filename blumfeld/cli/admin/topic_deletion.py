"""The confirmation that the command line asks for before it deletes or purges an internal topic or `_schemas`."""

from __future__ import annotations

import sys
from collections.abc import Iterable

import click

from blumfeld.cli.common.exits import interruptible
from blumfeld.client.admin.essential_topics import deletion_warning
from blumfeld.env.printable import warn


def confirm_deletion(topics: Iterable[str], *, may_ask: bool = True, verb: str = "Delete") -> bool:
    """Warn about the essential topics among `topics`, and return whether to delete `topics`.

    The question is asked only on a terminal, so that scripts never wait for an answer.
    """
    warnings = {topic: text for topic in topics if (text := deletion_warning(topic))}
    for text in warnings.values():
        warn(text)
    if not (warnings and may_ask and sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty()):
        return True
    try:
        with interruptible():
            click.echo(f"{verb} {', '.join(warnings)}? [y/N]: ", nl=False, err=True)
            return sys.stdin.readline().strip().lower() in ("y", "yes")
    except KeyboardInterrupt:
        click.echo(err=True)
        return False
