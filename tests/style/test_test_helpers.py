"""Tests share code through helper modules, and wait with `tests.helpers.waiting`."""

import re
from pathlib import Path

_TESTS = Path(__file__).parents[1]


def _matches(pattern, *, allowed=()):
    return [
        f"{name}: {match[0].strip()}"
        for path in sorted(_TESTS.rglob("*.py"))
        if not (name := path.relative_to(_TESTS).as_posix()).startswith(allowed)
        for match in re.finditer(pattern, path.read_text(), re.MULTILINE)
    ]


def test_no_module_imports_a_test_module():
    pattern = r"^ *(from|import) tests[\w.]*(\.| import (\([^)]*|[\w, ]*)\b)test_\w+"
    assert _matches(pattern) == [], "Move shared code to a helper module, and shared fixtures to a conftest.py"


def test_no_module_defines_its_own_wait_helper():
    pattern = r"^(async )?def _?(until|wait_until|wait_for|eventually)\("
    allowed = ("helpers/waiting.py", "smoke/every_platform.py")  # The smoke test runs outside the checkout.
    assert _matches(pattern, allowed=allowed) == [], "Use wait_until or until from tests.helpers.waiting"
