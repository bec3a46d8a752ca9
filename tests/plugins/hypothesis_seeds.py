"""Makes Hypothesis generate the same examples in every run, unless `--full` is given."""

from __future__ import annotations

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers


def pytest_configure(config: pytest.Config) -> None:
    is_fixed = not config.getoption("--full")
    settings.register_profile(
        "blumfeld",
        derandomize=is_fixed,
        database=None,
        print_blob=True,
        deadline=None,  # This limit and the next measure the machine's load, not the code.
        suppress_health_check=[HealthCheck.too_slow],
    )
    settings.load_profile("blumfeld")
    if is_fixed:
        # Hypothesis also draws the constants of all imported modules, which depend on the tests that a worker ran
        # before. It has no public setting for this.
        patch = pytest.MonkeyPatch()
        patch.setattr(providers, "_get_local_constants", providers.Constants)
        config.add_cleanup(patch.undo)
