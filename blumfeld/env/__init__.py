"""The I/O boundary: interfaces for the clock, randomness, the disk and the network.

Code below `launch/` does all I/O through the `Env` passed to it. No other package there imports `time`, `random`, `os`
or `socket`, or opens files. Each interface is a small Protocol with a real implementation and a test implementation.
"""
