"""The I/O boundary: interfaces for the clock, randomness, the disk and the network.

The broker's packages and the client do all I/O through the `Env` passed to them. They do not import `time`, `random`,
`os` or `socket`, or open files; `tests/style/test_env_boundary.py` checks this and lists the exempt packages. Each
interface is a small Protocol with a real implementation and a test implementation.
"""
