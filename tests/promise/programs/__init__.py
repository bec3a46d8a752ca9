"""Programs that users wrote for a release. They must keep working unchanged, so add files here and never edit one.

- `test_*.py` is a pytest suite, which runs as a part of this one.
- Any other `*.py` or `*.sh` is a script that must exit with 0. It gets the variables of a shared broker, and an empty
  working directory. `python` and `blumfeld` are those of the current build.
- A script in `postgres/` instead gets `DATABASE_URL`, which names an empty database `depot`. It is an interop test.
"""
