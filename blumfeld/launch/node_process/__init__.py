"""The code that runs a node in the current process: its event loop, logging and limits."""
