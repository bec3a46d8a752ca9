"""Argument validation, unique names, polling and record matching for the test API."""
