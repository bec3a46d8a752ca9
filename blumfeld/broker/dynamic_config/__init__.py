"""Validation and description of dynamic configs and log levels."""
