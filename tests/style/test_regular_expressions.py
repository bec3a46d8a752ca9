"""Regular expressions avoid the possessive quantifiers that Python 3.11 matches incorrectly.

Before Python 3.11.5, a failed last repetition of `(?:...)*+` can still consume text (CPython bugs 100061 and 106052).
Write `(?>...)*+`: an atomic group restores the position when it fails, and the match needs constant memory. The group
must not capture, which can raise SystemError (bug 101955). Possessive quantifiers on one character are correct.
"""

import ast
import re
from pathlib import Path

import pytest

_PACKAGE = Path(__file__).parents[2] / "blumfeld"
_POSSESSIVE_END = r"\)(?:[*+?]|\{[\d,]+\})\+"
_TOKEN = rf"(?s)\\.|\[\^?\]?(?:\\.|[^\]\\])*\]|\((?:\?P<|\?.)?|{_POSSESSIVE_END}|\)"


def is_faulty(pattern):
    """Return whether a pattern, or a fragment of one, has a possessive group that is not atomic or that captures."""
    groups = [[""]]  # for each open group, its own opening and those of the groups within it
    for token in re.findall(_TOKEN, pattern):
        if token.startswith("("):
            groups.append([token])
        elif token.startswith(")"):
            openings = groups.pop() if len(groups) > 1 else [""]
            if token != ")" and (openings[0] != "(?>" or {"(", "(?P<"} & set(openings)):
                return True
            groups[-1] += openings
    return False


def strings(node):
    """Yield the string literals in a syntax tree. A replacement field of an f-string counts as one character."""
    if isinstance(node, ast.JoinedStr):
        yield "".join(part.value if isinstance(part, ast.Constant) else "x" for part in node.values)
    elif isinstance(node, ast.Constant) and isinstance(node.value, str | bytes):
        yield node.value if isinstance(node.value, str) else node.value.decode("latin-1")
    else:
        for child in ast.iter_child_nodes(node):
            yield from strings(child)


@pytest.mark.parametrize(
    "pattern", ["(?:ab?c)*+", "(ab)++", "(?:a(?>b))?+", "(?>(a)|b)*+", "a){2,}+", "(?>(?P<a>a))*+"]
)
def test_faulty_patterns_are_recognized(pattern):
    assert is_faulty(pattern)


@pytest.mark.parametrize("pattern", ["(?>ab?c)*+", "(?>(a)*)", r"a++\)*+", "[)*+]", "((?>a(?:b|c))++)"])
def test_correct_patterns_are_accepted(pattern):
    assert not is_faulty(pattern)


def test_possessive_groups_are_atomic_and_do_not_capture():
    sources = {path: path.read_text(encoding="utf-8") for path in _PACKAGE.rglob("*.py")}
    candidates = {path: ast.parse(source) for path, source in sources.items() if re.search(_POSSESSIVE_END, source)}
    assert not [(path.name, text) for path, tree in candidates.items() for text in strings(tree) if is_faulty(text)]
