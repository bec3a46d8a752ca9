"""Example values for the produce form, with one module for each schema format."""
