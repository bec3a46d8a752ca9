"""The blocking protocol connection that tests share with the benchmarks."""

from bench.raw import Closed, Raw, decoded, framed

__all__ = ["Closed", "Raw", "decoded", "framed"]
