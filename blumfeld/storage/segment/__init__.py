"""Log segments and their offset, time and transaction indexes."""
