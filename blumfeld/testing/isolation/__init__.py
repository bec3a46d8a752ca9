"""The isolation of tests that share a `Cluster`. It works with any test framework."""
