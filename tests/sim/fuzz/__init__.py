"""Fuzzes the listeners of a real broker process with mutated requests and checks that it stays healthy."""
