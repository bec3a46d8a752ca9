"""Lists the mutants of a module. There are two kinds:

- `logic` changes one operator, condition or number, or removes one statement.
- `items` changes how several items are processed, so that a test with a single item usually still passes.

Strings, annotations, decorators, assertions and log calls are not mutated.
"""

import ast
import copy
from collections.abc import Collection
from typing import NamedTuple

KINDS = ("logic", "items")
_PAIRS = [
    (ast.Lt, ast.LtE),
    (ast.Gt, ast.GtE),
    (ast.Eq, ast.NotEq),
    (ast.Is, ast.IsNot),
    (ast.In, ast.NotIn),
    (ast.Add, ast.Sub),
    (ast.Mult, ast.FloorDiv),
    (ast.BitAnd, ast.BitOr),
    (ast.LShift, ast.RShift),
    (ast.And, ast.Or),
    ("min", "max"),
    ("any", "all"),
]
OPPOSITES = {ast.Div: ast.Mult, ast.Mod: ast.FloorDiv, **dict(_PAIRS), **{right: left for left, right in _PAIRS}}
SKIPPED_FIELDS = ("annotation", "returns", "decorator_list", "bases", "pattern")
LOG_METHODS = ("debug", "info", "warning", "error", "exception", "critical", "log")


class Mutant(NamedTuple):
    path: str
    start: tuple[int, int]
    """The line, and the column in bytes."""
    end: tuple[int, int]
    replacement: str
    is_expression: bool
    statement_line: int | None
    """The first line of the enclosing statement, or None if that statement runs on import."""

    @property
    def lines(self) -> range:
        return range(self.start[0], self.end[0] + 1)

    def apply(self, source: bytes) -> bytes:
        start, end = self._offsets(source)
        padding = "\n" * (self.end[0] - self.start[0])  # Keeps the numbers of the following lines.
        text = f"({self.replacement}{padding})" if self.is_expression else self.replacement + padding
        return source[:start] + text.encode() + source[end:]

    def describe(self, source: bytes) -> str:
        start, end = self._offsets(source)
        original = " ".join(source[start:end].decode().split())
        return f"{self.path}:{self.start[0]}:{self.start[1]}: {original}  ->  {self.replacement}"

    def _offsets(self, source):
        lines = source.splitlines(keepends=True)
        return [sum(map(len, lines[: line - 1])) + column for line, column in (self.start, self.end)]


def list_mutants(path: str, source: bytes, kinds: Collection[str] = KINDS) -> list[Mutant]:
    mutants = []

    def visit(node, statement_line, is_in_function, is_condition):
        if _is_skipped(node):
            return
        if isinstance(node, ast.stmt) and is_in_function:
            statement_line = node.lineno
        changes = []
        if "logic" in kinds:
            changes += [(node, new) for new in _logic_replacements(node, is_condition)]
        if "items" in kinds:
            changes += _item_changes(node)
        for old, new in changes:
            start, end = (old.lineno, old.col_offset), (old.end_lineno, old.end_col_offset)
            mutants.append(Mutant(path, start, end, ast.unparse(new), isinstance(new, ast.expr), statement_line))
        is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        for field, value in ast.iter_fields(node):
            for child in value if isinstance(value, list) else [value]:
                if isinstance(child, ast.AST) and field not in SKIPPED_FIELDS:
                    is_test = field == "ifs" or (field == "test" and not isinstance(node, ast.While))
                    visit(child, statement_line, is_in_function or (is_function and field == "body"), is_test)

    visit(ast.parse(source), None, False, False)
    return mutants


def _is_skipped(node):
    match node:
        case ast.Assert() | ast.JoinedStr() | ast.If(test=ast.Name("TYPE_CHECKING")) | ast.FunctionDef(name="__repr__"):
            return True
        case ast.AnnAssign(annotation=ast.Name("TypeAlias")):
            return True
        case ast.Expr(ast.Call(ast.Attribute(logger, method))):
            return method in LOG_METHODS and ast.unparse(logger).endswith(("_log", "logger"))
    return False


def _logic_replacements(node, is_condition):
    if is_condition:
        yield from (ast.Constant(True), ast.Constant(False))
    match node:
        case ast.Compare(ops=operators):
            for index, operator in enumerate(operators):
                yield _changed(node, ops=[*operators[:index], OPPOSITES[type(operator)](), *operators[index + 1 :]])
        case ast.BinOp() | ast.BoolOp() | ast.AugAssign() if type(node.op) in OPPOSITES:
            yield _changed(node, op=OPPOSITES[type(node.op)]())
        case ast.UnaryOp(ast.Not(), operand):
            yield operand
        case ast.Constant(bool(value)):
            yield ast.Constant(not value)
        case ast.Constant(int(value) | float(value)):
            yield ast.Constant(value + 1)
    match node:
        case ast.Expr(ast.Call() | ast.Await()) | ast.Assign([ast.Attribute() | ast.Subscript()]) | ast.AugAssign():
            yield ast.Pass()
        case ast.Delete() | ast.Raise() | ast.Break() | ast.Continue():
            yield ast.Pass()


def _item_changes(node):
    """Yield the part of a node to replace, together with its replacement."""
    match node:
        case ast.For(iter=items) | ast.comprehension(iter=items, is_async=0):
            yield items, _expression("__import__('itertools').islice({}, 1)", items)
        case ast.While(test=condition) if not isinstance(condition, ast.Constant):
            # The body runs at most once in each call of the function.
            yield condition, _expression("not locals().get('_has_run') and (_has_run := bool({}))", condition)
        case ast.Continue():
            yield node, ast.Break()
        case ast.AugAssign(target, ast.Add() | ast.BitOr(), value):
            yield node, ast.Assign([target], value, lineno=node.lineno)
        case ast.Expr(ast.Call(ast.Attribute(collection, "update" | "extend"), [_], []) as call):
            if ast.unparse(collection) == "self":  # a method of the same name
                return
            # A real assignment could also change the collection's type, which any test would notice.
            yield call, _expression("{}.clear() or {}", collection, call)
        case ast.Call(ast.Name("sorted"), [items]):
            yield node, _expression("list({})", items)
        case ast.Name(name) if name in OPPOSITES:
            yield node, ast.Name(OPPOSITES[name])


def _expression(template, *parts):
    return ast.parse(template.format(*(f"({ast.unparse(part)})" for part in parts)), mode="eval").body


def _changed(node, **fields):
    changed = copy.copy(node)
    vars(changed).update(fields)
    return changed
