"""Reading, setting and printing Protobuf options. Option values are parsed and printed in Protobuf's text format."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

from google.protobuf import message_factory, text_format

from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.limits import MAX_MESSAGE_DEPTH
from blumfeld.schemas.protobuf.descriptors import Proto, has_label
from blumfeld.schemas.protobuf.tokens import Tokens, quote

_OCTAL_ESCAPES: Final = {code: f"\\{code:03o}" for code in (*range(32), *b'"\\', *range(127, 256))}
_CLOSING: Final = {"{": "}", "<": ">"}


class Option(NamedTuple):
    """A Protobuf option that has been parsed but not yet applied to its descriptor, `owner`.

    `path` holds the parts of the option's dotted name. A part that names an extension is enclosed in parentheses.
    """

    owner: Proto
    scope: str
    path: list[str]
    value: str

    @property
    def name(self) -> str:
        return ".".join(self.path)

    @property
    def is_custom(self) -> bool:
        return any(part.startswith("(") for part in self.path)


def read_option(tokens: Tokens, owner: Proto, scope: str) -> Option:
    """Parse a Protobuf option of the form `name = value` from the tokens."""
    path: list[str] = []
    while not path or tokens.accept("."):
        if tokens.accept("("):
            path.append(f"({tokens.dotted_name()})")
            tokens.expect(")")
        else:
            path.append(tokens.name())
    tokens.expect("=")
    parts: list[str] = []
    depth = end = 0
    while not parts or depth > 0 or parts[-1] == "-":
        token = tokens.peek()
        if token.kind == "string":
            # The library needs quadratic time for a run of backslashes, which octal escapes cannot form.
            parts.append(f' "{tokens.data().decode("latin-1").translate(_OCTAL_ESCAPES)}"')
            continue
        tokens.take()
        depth += (token.text in ("{", "<", "[")) - (token.text in ("}", ">", "]"))  # Java writes `(name) = [1, 2]`
        if depth + len(path) > MAX_MESSAGE_DEPTH:
            raise tokens.error(f"an option exceeds the limit of {MAX_MESSAGE_DEPTH} levels of nesting")
        if parts and token.start > end and parts[-1] != "-":
            parts.append(" ")
        parts.append(token.text)
        end = token.start + len(token.text)
    return Option(owner, scope, path, "".join(parts))


def set_option(option: Option, pool: Any, resolve: Callable[[str], str | None]) -> bool:
    """Set a Protobuf option on the descriptor that it belongs to. Return False if the option has no definition.

    `resolve` returns the full name of an extension in `pool`, or None if there is none.
    """
    extensions = {part: resolve(part[1:-1]) for part in option.path if part.startswith("(")}
    first = option.path[0]
    if None in extensions.values() or not (
        first in extensions or first in option.owner.options.DESCRIPTOR.fields_by_name
    ):
        return False
    names = [f"[{extensions[part]}]" if part in extensions else part for part in option.path]
    text = f"{' { '.join(names)}: {option.value}{' }' * (len(names) - 1)}"
    parsed = _empty_options(option.owner, pool)
    try:
        text_format.Merge(text, parsed, descriptor_pool=pool)
    except (text_format.Error, ValueError, TypeError, KeyError) as error:
        reason = str(error).partition(" : ")[2].rpartition("': ")[2] or str(error)
        raise InvalidSchemaError(f"Invalid option {option.name[:200]}: {reason[:300]}") from None
    option.owner.options.MergeFromString(parsed.SerializePartialToString())
    return True


def print_options(owner: Proto, pool: Any, undefined: Iterable[Option], *, sort: bool) -> list[str]:
    """Format each option of a Protobuf descriptor as `name = value`.

    The options are ordered by name if `sort` is set, and otherwise by field number, followed by those in `undefined`.
    """
    printed: list[tuple[str, str]] = []
    if owner.HasField("options"):
        options = _empty_options(owner, pool)
        options.MergeFromString(owner.options.SerializePartialToString())
        for field, values in options.ListFields():
            name = f"({field.full_name})" if field.is_extension else field.name
            items = values if has_label(field, "repeated") else [values]
            printed += [(name, _print_value(field, item, pool)) for item in items]
    for option in undefined:
        try:
            printed.append((option.name, _print_untyped(Tokens(option.value))))
        except InvalidSchemaError as error:
            reason = str(error).partition("line 1: ")[2]
            raise InvalidSchemaError(f"Invalid option {option.name[:200]}: {reason}") from None
    if sort:
        printed.sort(key=lambda item: item[0])
    return [f"{name} = {value}" for name, value in printed]


def _print_value(field: Any, value: Any, pool: Any) -> str:
    if field.message_type is not None:
        body = text_format.MessageToString(value, as_utf8=True, as_one_line=True, descriptor_pool=pool)
        return f"{{ {body} }}" if body else "{}"
    output = text_format.TextWriter(as_utf8=True)
    text_format.PrintFieldValue(field, value, output, as_utf8=True)
    return str(output.getvalue())


def _print_untyped(tokens: Tokens) -> str:
    """Parse an option value of an unknown type, and print it with uniform punctuation."""
    items: list[str] = []
    if tokens.accept("["):
        while not tokens.accept("]"):
            if items:
                tokens.expect(",")
            items.append(_print_untyped(tokens))
        return f"[{', '.join(items)}]"
    if closing := _CLOSING.get(tokens.peek().text):
        tokens.take()
        while not tokens.accept(closing):
            if tokens.accept("["):  # an extension, or the type URL of an Any
                parts = [tokens.dotted_name()]
                while tokens.accept("/"):
                    parts.append(tokens.dotted_name())
                tokens.expect("]")
                name = f"[{'/'.join(parts)}]"
            else:
                name = tokens.name()
            tokens.accept(":")
            items.append(f"{name}: {_print_untyped(tokens)}")
            if not tokens.accept(","):
                tokens.accept(";")
        return f"{{ {', '.join(items)} }}" if items else "{}"
    if tokens.peek().kind == "string":
        data = tokens.data()
        try:
            return quote(data.decode())
        except UnicodeDecodeError:
            return f'"{data.decode("latin-1").translate(_OCTAL_ESCAPES)}"'
    sign = "-" if tokens.accept("-") else ""
    if tokens.peek().kind not in ("name", "number"):
        raise tokens.unexpected("a value")
    return sign + tokens.take().text


def _empty_options(owner: Proto, pool: Any) -> Any:
    """Create an empty options message of the type that a Protobuf descriptor uses.

    The message's class supports the extensions that are defined in `pool`.
    """
    try:
        return message_factory.GetMessageClass(pool.FindMessageTypeByName(owner.options.DESCRIPTOR.full_name))()
    except KeyError:  # no file in the pool imports descriptor.proto, so there are no custom options
        return type(owner.options)()
