"""The verdict of a crash test, as a pure function of the records of its runs. No module here does I/O.

`docs/internals/crash-test.md` states the rules, and `judge.py` is the entry point.
"""
