"""The entries of `log.dirs`: checkpoints, loading, future logs and stray logs."""
