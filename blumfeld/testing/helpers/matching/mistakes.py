"""Find parts of a pattern that probably make a negative assertion pass by mistake."""

from __future__ import annotations

import dis
from collections import defaultdict
from collections.abc import Iterator, Sequence
from difflib import get_close_matches
from itertools import pairwise
from typing import Any, Final

from blumfeld.testing.helpers.matching.patterns import ANYTHING, Check, OneOf, walk

_MISSPELLING_SIMILARITY: Final = 0.8
_CONSTANT_LOADS: Final = ("LOAD_CONST", "LOAD_COMMON_CONSTANT")  # Python 3.15 loads None with the second


def silent_predicates(pattern: Any) -> Iterator[str]:
    """Yield an explanation for each predicate that can return only None."""
    for each in walk(pattern):
        if isinstance(each, Check) and not each.is_matcher and _returns_only_none(each.source):
            yield f"the predicate {each} returns no value, so it never matches; use `return` instead of `assert`"


def _returns_only_none(function: Any) -> bool:
    code = getattr(getattr(function, "func", function), "__code__", None)  # `func` unwraps functools.partial
    results = [
        step.argval is None
        if step.opname == "RETURN_CONST"
        else before.opname in _CONSTANT_LOADS and before.argval is None and not step.is_jump_target
        for before, step in pairwise(dis.get_instructions(code) if code else ())
        if step.opname in ("RETURN_CONST", "RETURN_VALUE")
    ]
    return bool(results) and all(results)


def unknown_fields(pattern: Any, documents: Sequence[Any], path: str, is_decisive: bool) -> list[tuple[str, str]]:
    """Return the fields of a pattern that none of the documents has, each as its name and an explanation.

    A name that resembles an existing one is always reported. Any other name may belong to another type of event, so it
    is reported only if `is_decisive`, which means that nothing else rules out some record. `{"error": ANY}` asserts
    that a field is absent, and is not reported.
    """
    if isinstance(pattern, OneOf):  # a model, of which one spelling is enough
        return min((unknown_fields(option, documents, path, is_decisive) for option in pattern.options), key=len)
    if isinstance(pattern, Check):
        parts = [] if pattern.operator == "not" else pattern.parts
        return [each for part in parts for each in unknown_fields(part, documents, path, is_decisive)]
    if isinstance(pattern, list):
        items = [item for document in documents if isinstance(document, list) for item in document]
        return [each for part in pattern for each in unknown_fields(part, items, f"{path}[]", is_decisive)]
    if not isinstance(pattern, dict):
        return []
    known, found = defaultdict(list), []
    for document in documents:
        for name, item in document.items() if isinstance(document, dict) else ():
            known[name].append(item)
    others = [name for name in known if name not in pattern]
    for name, part in pattern.items():
        if name in known:
            found += unknown_fields(part, known[name], f"{path}.{name}", is_decisive)
        elif close := get_close_matches(name, others, n=1, cutoff=_MISSPELLING_SIMILARITY):
            found.append((name, f"no record has the field {path}.{name}; did you mean {close[0]}?"))
        elif known and is_decisive and part is not ANYTHING:
            found.append((name, f"no record has the field {path}.{name}, only {', '.join(list(known)[:30])}"))
    return found
