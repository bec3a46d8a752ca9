"""Defines the calls that each third-party client makes while its frames are recorded."""
