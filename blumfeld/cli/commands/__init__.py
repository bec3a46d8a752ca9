"""The subcommands of `blumfeld`, one module each, imported on first use."""
