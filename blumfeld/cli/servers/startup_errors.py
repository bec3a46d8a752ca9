"""Conversion of configuration and startup errors into command-line errors without a traceback."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import click


@contextmanager
def report_startup_errors() -> Iterator[None]:
    """Re-raise errors that prevent startup as a ClickException with a readable message.

    This covers an invalid configuration, an invalid cluster layout (PlanError), StartError and OSError.
    """
    from blumfeld.config.values import ConfigError
    from blumfeld.node.errors import StartError, explain_os_error
    from blumfeld.node.plan import PlanError

    try:
        yield
    except (ConfigError, PlanError, StartError) as error:
        raise click.ClickException(str(error)) from error
    except OSError as error:
        raise click.ClickException(explain_os_error(error)) from error
