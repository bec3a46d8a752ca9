"""Compare records with what a test expects, and explain the differences."""
