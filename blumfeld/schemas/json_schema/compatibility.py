"""Check JSON Schema compatibility: the reader's schema must accept every value that the writer's schema accepts.

Invariants:
- A schema change is accepted only if this module can prove that it is compatible, apart from the exceptions that
  docs/reference/schema-compatibility.md lists.
- Every step of a comparison counts towards one limit (`Budget`), because references and combinators can make the number
  of steps exponential.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import Final, NamedTuple, TypeAlias

from blumfeld.schemas.json_schema.alternatives import Alternatives
from blumfeld.schemas.json_schema.bounds import compare_bounds, compare_types
from blumfeld.schemas.json_schema.equality import Equality
from blumfeld.schemas.json_schema.model import ANYTHING, NOTHING, Node
from blumfeld.schemas.json_schema.patterns import matches
from blumfeld.schemas.json_schema.written import Written
from blumfeld.schemas.limits import MAX_COMPARISON_DEPTH, MAX_MESSAGES
from blumfeld.schemas.schema import Budget, ComparisonLimitError

_Key: TypeAlias = tuple[Node, tuple[Node, ...]]
_MAX_UNINDEXED_BRANCHES: Final = 8
_STRING: Final = Node({"type": frozenset({"string"})})
_ADDED: Final = (
    "is declared only in the reader's schema. The writer's schema allows it as an additional property with any "
    "value, including values that the reader rejects. Adding a property is compatible if the writer's schema sets "
    '"additionalProperties": false'
)
_REMOVED: Final = "is allowed by the writer's schema, but not by the reader's"


class _Problem(NamedTuple):
    """An incompatibility at a path, such as `.lines[].price`, relative to the compared value."""

    path: str
    text: str
    is_type_mismatch: bool = False


def compare(reader: Node, writer: Node, *, lenient: bool = False) -> Iterator[str]:
    """Yield the reasons why `reader` rejects values that `writer` accepts.

    With `lenient`, the properties that only one of the schemas declares are ignored.
    """
    for problem in _Comparison(lenient=lenient).check(reader, [writer]):
        subject = f"Property '{problem.path.removeprefix('.')}'" if problem.path else "The top-level value"
        yield f"{subject} {problem.text}."


class _Comparison:
    def __init__(self, *, lenient: bool = False, parent: _Comparison | None = None) -> None:
        self._is_lenient = lenient
        self._parent = parent
        self._budget: Budget = parent._budget if parent else Budget()
        self._equal = Equality(self._budget)
        self._indexes: dict[frozenset[Node], Alternatives] = {}
        self._failures: dict[_Key, list[_Problem]] = {}
        self._successes: dict[_Key, None] = {}
        self._active: dict[_Key, bool] = {}
        """The schema comparisons in progress.

        The value is true if a recursive comparison has already assumed that this one succeeds.
        """
        self._strict = _Comparison(parent=self) if lenient else self
        """The comparison for conditions such as `not`, in which an ignored property would prove too much."""

    def check(self, reader: Node, writers: Sequence[Node]) -> list[_Problem]:
        """Return the incompatibilities between a reader's subschema and the writer's subschemas for the same value.

        The result is empty if `reader` accepts every value that satisfies all subschemas in `writers`.
        """
        self._budget.spend(1 + len(writers))
        key = reader, tuple(dict.fromkeys(writers))
        if reader is ANYTHING or key in self._successes:
            return []
        if key in self._failures:
            return self._failures[key]
        if key in self._active:
            self._active[key] = True
            return []
        if len(self._active) + (len(self._parent._active) if self._parent else 0) >= MAX_COMPARISON_DEPTH:
            raise ComparisonLimitError(f"{MAX_COMPARISON_DEPTH} nested subschemas")
        self._active[key], earlier_successes = False, len(self._successes)
        problems = list(dict.fromkeys(islice(self._compare(reader, Written(writers, self._budget)), MAX_MESSAGES)))
        was_assumed = self._active.pop(key)
        if not problems:
            self._successes[key] = None
            return problems
        self._failures[key] = problems
        while was_assumed and len(self._successes) > earlier_successes:  # they may rest on the wrong assumption
            self._successes.popitem()
        return problems

    def _compare(self, reader: Node, written: Written) -> Iterator[_Problem]:
        if not written.types or self._is_unchanged(reader, written):
            return
        for member in reader.lists.get("allOf", ()):
            yield from self.check(member, written.nodes)
        self._budget.spend(10 + reader.size)
        problems = list(islice(self._keywords(reader, written), MAX_MESSAGES))
        if not problems:
            return
        # The writer's values may still be accepted case by case.
        cases = written.alternatives()
        if not cases and reader.unions:
            cases = written.cases()
        for case in cases:
            yield from self.check(reader, [*written.nodes, case])
        if not cases:
            yield from problems

    def _is_unchanged(self, reader: Node, written: Written) -> bool:
        return any(self._equal(reader, node) for node in written.nodes)

    def _keywords(self, reader: Node, written: Written) -> Iterator[_Problem]:
        yield from (_Problem("", text, is_type_mismatch=True) for text in compare_types(reader, written))
        yield from (_Problem("", text) for text in compare_bounds(reader, written, self._budget))
        if "object" in written.types:
            yield from self._properties(reader, written)
            yield from self._requirements(reader, written)
        if "array" in written.types:
            yield from self._items(reader, written)
        for branches, members in reader.unions:
            yield from self._alternatives(branches, members, written)
        yield from self._conditions(reader, written)
        for keyword, type_name in (("unevaluatedProperties", "object"), ("unevaluatedItems", "array")):
            if reader.single.get(keyword, ANYTHING) is not ANYTHING and type_name in written.types:
                yield _Problem(
                    "",
                    "differs between the two schemas. Compatibility cannot be checked, because the reader's schema "
                    f"combines {keyword} with a keyword such as allOf or $ref",
                )

    def _alternatives(self, branches: list[Node], members: frozenset[Node], written: Written) -> list[_Problem]:
        """Compare the writer's schema with the branches of an `anyOf` or `oneOf` in the reader's schema.

        Return an empty list if one branch accepts every value that the writer's schema allows. Otherwise return the
        incompatibilities of the branch that has the fewest, ignoring branches that reject the value's type.
        """
        others: Iterator[Node] = iter(())
        if self._is_lenient and not self._strict._alternatives(branches, members, written):
            return []
        if self._is_lenient or len(branches) > _MAX_UNINDEXED_BRANCHES:
            if members not in self._indexes:
                self._indexes[members] = Alternatives(branches, self._budget)
            others = self._indexes[members].candidates(written)
            branches = [next(others)]
            if self._is_lenient:  # an unrelated branch would pass, because all of its properties are ignored
                others = iter(())
        if any(self._is_unchanged(branch, written) for branch in branches):
            return []
        if written.alternatives():  # the caller checks each of the writer's branches instead
            return [_Problem("", "has alternatives")]
        failures = []
        for branch in chain(branches, others):
            if not (problems := self.check(branch, written.nodes)):
                return []
            if not any(problem.is_type_mismatch and not problem.path for problem in problems):
                failures.append(problems)
        types = " or ".join(sorted(written.types))
        text = (
            f"can have the type {types} in the writer's schema, but no alternative in the reader's \"anyOf\" or "
            '"oneOf" allows that type'
        )
        return min(failures, key=len, default=[_Problem("", text, is_type_mismatch=True)])

    def _properties(self, reader: Node, written: Written) -> Iterator[_Problem]:
        declared, patterns = reader.maps.get("properties", {}), reader.maps.get("patternProperties", {})
        additional = reader.single.get("additionalProperties", ANYTHING)
        # A pattern that both schemas have is compared once, for all names.
        shared = {key: found for key in patterns if (found := written.named_schemas("patternProperties", key))}
        written_names = dict.fromkeys(name for node in written.nodes for name in node.maps.get("properties", ()))
        for name in {**declared, **written_names}:
            results = {pattern: matches(pattern, name, self._budget) for pattern in patterns}
            schemas = [patterns[key] for key, result in results.items() if result is not False and key not in shared]
            if name in declared or not any(results.values()):
                schemas.append(declared.get(name, additional))
            path, writers = f".{name[:100]}", written.property(name)
            for schema in schemas:
                problems = self.check(schema, writers)
                is_added = name not in written_names and all(node is ANYTHING for node in writers)
                if not (schema is NOTHING or is_added):
                    yield from _below(path, problems)
                elif problems and not (self._is_lenient and (is_added or name not in declared)):
                    yield _Problem(path, _REMOVED if schema is NOTHING else _ADDED)
        for pattern, schema in patterns.items():
            for writers in [shared[pattern]] if pattern in shared else written.undeclared_properties():
                yield from _below(f"./{pattern[:100]}/", self.check(schema, writers))
        for writers in written.undeclared_properties(patterns):
            problems = self.check(additional, writers)
            if additional is not NOTHING:
                yield from _below(".*", problems)
            elif problems and not self._is_lenient:
                yield _Problem(
                    "",
                    'has "additionalProperties": false in the reader\'s schema, '
                    "but the writer's schema allows additional properties",
                )
        if "propertyNames" in reader.single:
            problems = self.check(reader.single["propertyNames"], [_STRING, *written.schemas("propertyNames")])
            yield from _below(".(propertyNames)", problems)

    def _requirements(self, reader: Node, written: Written) -> Iterator[_Problem]:
        for name in reader.values.get("required", ()):
            if name not in written.required and not self._has_default(reader.maps.get("properties", {}).get(name)):
                yield _Problem(f".{name[:100]}", "is required only in the reader's schema and has no default")
        for name, needed in reader.values.get("dependentRequired", {}).items():
            if NOTHING in written.property(name):
                continue
            implied = {item for mapping in written.values("dependentRequired") for item in mapping.get(name, ())}
            for item in needed:
                if item != name and item not in implied and item not in written.required:
                    yield _Problem(
                        f".{item[:100]}",
                        f"is required with '{name[:100]}' (a property dependency) in the reader's schema, "
                        "but not in the writer's",
                    )
        for name, schema in reader.maps.get("dependentSchemas", {}).items():
            if NOTHING not in written.property(name):
                yield from self.check(schema, [*written.nodes, *written.named_schemas("dependentSchemas", name)])

    def _has_default(self, schema: Node | None) -> bool:
        return schema is not None and any(node.has_default for node in Written([schema], self._budget).nodes)

    def _items(self, reader: Node, written: Written) -> Iterator[_Problem]:
        prefix, rest = reader.lists.get("prefixItems", []), reader.single.get("items", ANYTHING)
        longest = max(len(node.lists.get("prefixItems", ())) for node in (reader, *written.nodes))
        for index in range(longest + 1):
            problems = self.check(prefix[index] if index < len(prefix) else rest, written.item(index))
            yield from _below(f"[{index}]" if index < longest else "[]", problems)
        if "contains" in reader.single and not any(self._implies_contains(reader, node) for node in written.nodes):
            yield _Problem(
                "", "has a \"contains\" constraint in the reader's schema that the writer's schema does not guarantee"
            )

    def _implies_contains(self, reader: Node, writer: Node) -> bool:
        if "contains" not in writer.single or writer.values.get("minContains", 1) < reader.values.get("minContains", 1):
            return False
        ours, theirs = reader.single["contains"], writer.single["contains"]
        if "maxContains" not in reader.values:
            return not self._strict.check(ours, [theirs])
        is_bounded = "maxContains" in writer.values and writer.values["maxContains"] <= reader.values["maxContains"]
        return is_bounded and self._equal(ours, theirs)

    def _conditions(self, reader: Node, written: Written) -> Iterator[_Problem]:
        if "not" in reader.single:
            excluded = reader.single["not"]
            is_possible = Written([*written.nodes, excluded], self._budget).types
            if is_possible and all(self._strict.check(node, [excluded]) for node in written.schemas("not")):
                yield _Problem(
                    "", 'has a "not" constraint in the reader\'s schema that may reject values that the writer allows'
                )
        if "if" in reader.single:
            condition = reader.single["if"]
            same = [node for node in written.nodes if "if" in node.single and self._equal(condition, node.single["if"])]
            for keyword in ("then", "else"):
                known = [node.single[keyword] for node in same if keyword in node.single]
                yield from self.check(reader.single.get(keyword, ANYTHING), [*written.nodes, *known])


def _below(path: str, problems: Iterable[_Problem]) -> list[_Problem]:
    return [problem._replace(path=path + problem.path) for problem in problems]
