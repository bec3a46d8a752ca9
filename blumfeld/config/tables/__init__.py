"""The rows of the options table, with one module per subject."""
