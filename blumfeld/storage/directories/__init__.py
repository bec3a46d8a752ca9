"""The log directories in `log.dirs`: their checkpoints, the loading of their logs, future logs and stray logs."""
