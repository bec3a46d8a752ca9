"""Check the compatibility of two Avro schemas with the schema resolution rules of the Avro specification.

Invariant: each pair of named types is compared once, and a union branch is chosen by its kind and name, as in an Avro
decoder. The comparison therefore never backtracks, and it terminates even for recursive types.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final

from blumfeld.schemas.avro.model import NO_DEFAULT, Type
from blumfeld.schemas.schema import Budget

_PROMOTIONS: Final = {
    "int": ("long", "float", "double"),
    "long": ("float", "double"),
    "float": ("double",),
    "string": ("bytes",),
    "bytes": ("string",),
}


def compare(reader: Type, writer: Type) -> Iterator[str]:
    """Yield the reasons why `reader` cannot read data written with `writer`."""
    budget = Budget()
    seen: set[tuple[Type, Type]] = set()
    pending = deque([(reader, writer, "The top-level type")])
    while pending:
        reader, writer, where = pending.popleft()
        candidates = _candidates(reader, budget)
        for written in writer.children if writer.kind == "union" else [writer]:
            budget.spend()
            read = next((candidates[key] for key in _keys(written) if key in candidates), None)
            if read is None:
                verb = "can be" if writer.kind == "union" else "is"
                yield f"{where} {verb} {written.label} in the writer's schema, {_mismatch(reader, written)}."
            elif read.children:
                pending.append((read.children[0], written.children[0], f"{where} ({read.kind} element)"))
            elif read.full_name and (read, written) not in seen:
                seen.add((read, written))
                budget.spend(len(read.fields) + len(written.fields) + len(written.symbols))
                yield from _compare_named(read, written, where, pending, budget)


def _candidates(reader: Type, budget: Budget) -> dict[tuple[str, str], Type]:
    """Build a lookup table of the types that an Avro reader accepts.

    The table contains the reader's type, or each branch if that type is a union. `_keys` returns the keys under which
    to look up a writer's type.
    """
    found: dict[tuple[str, str], Type] = {}
    for branch in reader.children if reader.kind == "union" else [reader]:
        budget.spend(1 + len(branch.aliases))
        found[branch.kind, branch.full_name] = branch
        for alias in branch.aliases:
            found.setdefault((f"{branch.kind} alias", alias), branch)
        found.setdefault((f"{branch.kind} unqualified", branch.name), branch)
    return found


def _keys(written: Type) -> list[tuple[str, str]]:
    """Return the keys under which to look up a writer's Avro type in the table from `_candidates`, best match first.

    Each key identifies a type in the reader's schema that could read the writer's type.
    """
    kind, name = written.kind, written.full_name
    if name:
        return [(kind, name), (f"{kind} alias", name), (f"{kind} unqualified", written.name)]
    return [(item, "") for item in (kind, *_PROMOTIONS.get(kind, ()))]


def _mismatch(reader: Type, written: Type) -> str:
    if reader.kind == "union":
        return "but no branch of the reader's union can read that type"
    if reader.kind == written.kind:
        return f"but the reader's {reader.label} cannot read that type, because it has neither that name nor that alias"
    return f"which the reader's {reader.label} cannot read"


def _compare_named(
    reader: Type, writer: Type, where: str, pending: deque[tuple[Type, Type, str]], budget: Budget
) -> Iterator[str]:
    """Yield the incompatibilities between two named Avro types (fixed, enum or record).

    If a record field exists in both schemas, its two types are added to `pending` and are compared later.
    """
    if reader.size != writer.size:
        yield f"{where}: {reader.label} has size {reader.size} in the reader's schema, {writer.size} in the writer's."
    missing = [symbol for symbol in writer.symbols if symbol not in reader.symbols]
    if missing and reader.default_symbol is None:
        yield f"{where}: the reader's {reader.label} has no default and lacks the symbols {', '.join(missing[:10])}."
    written_fields = {field.name: field for field in writer.fields}
    for field in reader.fields:
        budget.spend(len(field.aliases))
        label = f"Field '{field.name}' of {reader.full_name}"
        # Decoders differ in whether the name or an alias takes precedence, so every match must be readable.
        matches = [written_fields[name] for name in (field.name, *field.aliases) if name in written_fields]
        pending.extend((field.type, match.type, label) for match in matches)
        if not matches and field.declared_default is NO_DEFAULT:
            yield f"{label} is missing from the writer's schema and has no default in the reader's schema."
