"""The command `blumfeld`, also as `python -m blumfeld`."""

from __future__ import annotations

import sys


def main() -> None:
    """Entry point of the command. A container asks for its health every few seconds: that needs no command line."""
    if sys.argv[1:] == ["health"]:
        from blumfeld.launch.healthcheck import health

        code = health()
        if code is not None:
            sys.exit(code)
    from blumfeld.cli.main import main as command_line

    command_line()


if __name__ == "__main__":
    main()
