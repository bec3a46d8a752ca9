"""Measures which share of small, random changes to the core packages makes a test fail (`make mutants`)."""

PACKAGES = ("blumfeld/coordinator", "blumfeld/cluster/replica", "blumfeld/storage/log", "blumfeld/broker/share")
