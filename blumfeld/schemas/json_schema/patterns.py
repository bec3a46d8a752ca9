"""Evaluate the regular expressions in JSON schemas, except those that could cause excessive backtracking."""

from __future__ import annotations

import re
from typing import Final

from blumfeld.schemas.schema import Budget

_MAX_CHARS: Final = 100
_MAX_QUANTIFIERS: Final = 2
_ESCAPE: Final = r"\\[dwDW.\-_/$^*+?()\[\]{}|\\]"
_ATOM: Final = rf"(?:[\w .:/@#,=-]|{_ESCAPE}|\[\^?(?>[\w .:/@#,=+]-?|{_ESCAPE})++\])"
_QUANTIFIER: Final = r"[*+?]|\{\d{1,3}(?:,\d{0,3})?\}"
_SIMPLE: Final = rf"\^?(?>{_ATOM}(?:{_QUANTIFIER})?)*+\$?"
"""The syntax of the simple regular expressions that mean the same in Python and in ECMAScript.

They have no groups and no alternatives.
"""


def matches(pattern: str, text: str, budget: Budget) -> bool | None:
    """Return whether a regular expression matches anywhere in `text`.

    Return None, meaning unknown, if the pattern is too complex or the text is too long to evaluate safely.
    """
    budget.spend(5)
    if max(len(pattern), len(text)) > _MAX_CHARS or not text.isprintable():
        return None
    quantifiers = len(re.findall(_QUANTIFIER, pattern))
    if quantifiers > _MAX_QUANTIFIERS or not re.fullmatch(_SIMPLE, pattern, re.ASCII):
        return None
    budget.spend(len(pattern) + len(text) ** (quantifiers + 1) // 200)
    try:
        return re.search(pattern, text, re.ASCII) is not None
    except re.error:
        return None
