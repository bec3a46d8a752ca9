"""Sharing one event loop: the connection scheduler, time slicing and a background executor."""
