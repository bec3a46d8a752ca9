"""The parameters and the body of a REST request, validated and converted."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, TypeVar

from blumfeld.registry.errors import Code, RegistryError
from blumfeld.registry.model import LATEST, MAX_INT, Content, field_of
from blumfeld.registry.queries import Candidate
from blumfeld.registry.records import decode_object
from blumfeld.registry.subjects import ANY_CONTEXT, DEFAULT_CONTEXT, qualify

if TYPE_CHECKING:
    from blumfeld.registry.state import State

T = TypeVar("T")

MAX_BODY_DEPTH: Final = 20
MAX_BODY_VALUES: Final = 20_000
"""The maximum number of JSON values in a request body. `MAX_BODY_DEPTH` limits their nesting.

The schema itself counts as one value, because it is sent as a string.
"""


@dataclass(frozen=True, slots=True)
class ApiRequest:
    """A request that matched a route. Its accessors raise RegistryError for invalid input.

    Attributes:
        path: The decoded path parameters.
        context: The context from a `/contexts/NAME` prefix, or None without one.
    """

    path: Mapping[str, str]
    query: Mapping[str, Sequence[str]]
    body: Mapping[str, Any]
    context: str | None = None

    def text(self, name: str) -> str:
        """Return a query parameter, or an empty string."""
        return self.query.get(name, [""])[0]

    def flag(self, name: str) -> bool:
        """Return whether a query parameter is `true`, ignoring case because Python clients send `True`."""
        return self.text(name).lower() == "true"

    def page(self, items: Sequence[T]) -> Sequence[T]:
        """Return the slice of `items` that the `offset` and `limit` query parameters select.

        A negative limit means no limit.
        """
        offset, limit = _integer(self.text("offset") or "0"), _integer(self.text("limit") or "-1")
        if offset is None or limit is None:
            raise RegistryError(Code.BAD_REQUEST, "The offset and limit parameters must be integers.")
        rest = items[max(offset, 0) :]
        return rest if limit < 0 else rest[:limit]

    @property
    def subject(self) -> str:
        """The subject in the URL path, qualified with its context.

        If the path has no subject, this is the name of the context, such as `:.staging:`, or an empty string for the
        whole registry.
        """
        return qualify(self.path.get("subject", ""), self.context or DEFAULT_CONTEXT)

    def target(self, state: State) -> str:
        """Return the subject in the URL path. If it is an alias, return the subject that it refers to."""
        alias = state.configs.get(self.subject, {}).get("alias")
        return qualify(alias, self.context or DEFAULT_CONTEXT) if alias else self.subject

    @property
    def subject_hint(self) -> str:
        """The `subject` query parameter, qualified with its context. It selects the context for an ID lookup."""
        return qualify(self.text("subject"), self.context or DEFAULT_CONTEXT)

    @property
    def subject_prefix(self) -> str:
        """The `subjectPrefix` parameter. By default, it matches all contexts."""
        if self.context is not None:
            return qualify(self.text("subjectPrefix").removeprefix(ANY_CONTEXT), self.context)
        return self.text("subjectPrefix") or ANY_CONTEXT

    @property
    def version(self) -> int:
        """The version in the path, or LATEST."""
        text = self.path["version"]
        number = LATEST if text.lower() == "latest" else _integer(text)
        if number is None or not (number == LATEST or 0 < number <= MAX_INT):
            raise RegistryError(
                Code.INVALID_VERSION,
                f"The specified version {text[:50]!r} is not a valid version id. Use 1 to {MAX_INT}, or latest.",
            )
        return number

    @property
    def schema_id(self) -> int:
        """The schema ID in the path."""
        number = _integer(self.path["id"])
        if number is None:
            raise RegistryError(Code.NOT_FOUND, f"The schema ID {self.path['id'][:50]!r} is not an integer.")
        return number

    def field(self, name: str, expected: type, code: Code = Code.BAD_REQUEST) -> Any:
        """Return a field of the body, or None if it is null or missing."""
        try:
            return field_of(self.body, name, expected)
        except ValueError as error:
            raise RegistryError(code, f"Invalid request: {error}.") from None

    def choice(self, name: str, allowed: Sequence[str], code: Code) -> str:
        """Return a string field of the request body, converted to upper case.

        Raises RegistryError with `code` unless the converted value is one of `allowed`.
        """
        value: str = (self.field(name, str, code) or "").upper()
        if value not in allowed:
            label = "compatibility level" if name == "compatibility" else name  # clients match on this phrase
            raise RegistryError(code, f"Invalid {label} {value[:50]!r}. Use one of {', '.join(allowed)}.")
        return value

    def candidate(self, state: State) -> Candidate:
        """Return the schema that the request body submits."""
        try:
            content, has_metadata = Content.from_json(self.body), self.body.get("metadata") is not None
            return Candidate(self.target(state), content, self.flag("normalize"), has_metadata)
        except ValueError as error:
            raise RegistryError(Code.INVALID_SCHEMA, f"Invalid schema: {error}.") from None


def decode_body(data: bytes) -> dict[str, Any]:
    """Decode the JSON object in a request body. Raises RegistryError."""
    try:
        body = decode_object(data)
    except ValueError as error:
        raise RegistryError(Code.BAD_REQUEST, f"The request body is invalid: {error}.") from None
    level: list[Any] = [body]
    count = 0
    for _ in range(MAX_BODY_DEPTH):
        containers = [item.values() if isinstance(item, dict) else item for item in level if type(item) in (dict, list)]
        count += sum(map(len, containers))
        if count > MAX_BODY_VALUES:
            break
        level = [item for container in containers for item in container]
        if any(isinstance(item, float) and not math.isfinite(item) for item in level):
            raise RegistryError(Code.BAD_REQUEST, "The request body is invalid: a number is not finite.")
        if not level:
            return body
    raise RegistryError(
        Code.BAD_REQUEST,
        f"The request body exceeds the limit of {MAX_BODY_DEPTH} nesting levels or {MAX_BODY_VALUES:,} values.",
    )


def _integer(text: str) -> int | None:
    digits = text.removeprefix("-")
    return int(text) if digits.isascii() and digits.isdecimal() and len(digits) < 20 else None
