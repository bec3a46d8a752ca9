"""Background jobs that parse, match and compare schemas. This work is too slow to run on the event loop.

The registry's read and write operations (`queries.py`, `decisions.py`) are synchronous, so each sees one consistent
state. When an operation needs a job whose result is not known yet, `Results.get` raises `Pending`. The caller runs the
job in a thread and calls the operation again.

Invariant: a job holds all of its input and never reads the registry's state, so its result stays valid when that state
changes.
"""

from __future__ import annotations

import hashlib
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, Generic, NamedTuple, TypeVar

from blumfeld.registry.errors import Code, RegistryError
from blumfeld.schemas.limits import MAX_MESSAGES
from blumfeld.schemas.parsing import InvalidSchemaError, MissingDependencyError, Schema, parse

T = TypeVar("T")

MAX_CACHED_DIGESTS: Final = 20_000


class Source(NamedTuple):
    """The input for parsing a schema: its type, its text and the schemas that it references.

    `references` holds (name, text) pairs, with dependencies first.
    """

    schema_type: str
    text: str
    references: tuple[tuple[str, str], ...] = ()

    @property
    def size(self) -> int:
        """The total length in characters of the schema and its references."""
        return len(self.text) + sum(len(text) for _, text in self.references)


_NO_SOURCE: Final = Source("", "")


class Digests(NamedTuple):
    """The hashes of a schema's canonical text and of its `Schema.identities`."""

    text: bytes
    identities: tuple[bytes, ...]


class Parser:
    """The schema parser for one background job.

    Args:
        digests: A cache that holds the digests of each schema. All jobs share this cache.
        is_abandoned: Returns whether the job's request has ended. If so, the job stops before it parses another schema.
    """

    def __init__(self, digests: dict[bytes, Digests | None], is_abandoned: Callable[[], bool] = bool) -> None:
        self._digests = digests
        self._is_abandoned = is_abandoned

    def parse(self, source: Source, *, normalize: bool = False, lenient: bool = True) -> Schema:
        """Parse a schema. Only a new schema must be valid without `lenient`.

        Raises InvalidSchemaError if it is invalid, and RegistryError if the request has already ended or the library
        for its format is not installed.
        """
        if self._is_abandoned():
            raise RegistryError(Code.TIMEOUT, "The request timed out or was canceled while parsing schemas.")
        try:
            return parse(source.schema_type, source.text, dict(source.references), normalize=normalize, lenient=lenient)
        except MissingDependencyError as error:
            raise RegistryError(Code.INVALID_SCHEMA, f"The registry cannot parse this schema format. {error}") from None

    def digests(self, source: Source, *, normalize: bool) -> Digests | None:
        """Return the digests of a schema, or None if the schema is invalid."""
        key = _digest(repr((source, normalize)))
        try:
            return self._digests[key]
        except KeyError:
            pass
        try:
            schema = self.parse(source, normalize=normalize)
        except InvalidSchemaError:
            digests = None
        else:
            try:
                identities = schema.identities()
            except InvalidSchemaError:  # it is nested too deeply with its references inlined
                identities = [repr((schema.text, source.references))]
            digests = Digests(_digest(schema.text), tuple(map(_digest, identities)))
        if len(self._digests) >= MAX_CACHED_DIGESTS:
            self._digests.clear()
        self._digests[key] = digests
        return digests


def _digest(text: str) -> bytes:
    return hashlib.sha256(text.encode(errors="surrogatepass")).digest()


@dataclass(frozen=True)
class Job(ABC, Generic[T]):
    """A computation that parses schemas in a worker thread.

    A job uses one or both of two inputs. `source` is the schema that a client submitted, and `stored` holds registered
    schemas as (version number, schema) pairs.
    """

    source: Source = _NO_SOURCE
    stored: tuple[tuple[int, Source], ...] = ()

    @property
    def size(self) -> int:
        """The total length in characters of the schemas that the job parses."""
        return self.source.size + sum(source.size for _, source in self.stored)

    @abstractmethod
    def run(self, parser: Parser) -> T:
        """Compute the job's result. Raises InvalidSchemaError if the submitted schema is invalid."""


@dataclass(frozen=True)
class Canonicalize(Job[str]):
    """The job that validates a schema and returns its canonical text."""

    normalize: bool = False
    lenient: bool = False

    def run(self, parser: Parser) -> str:
        return parser.parse(self.source, normalize=self.normalize, lenient=self.lenient).text


@dataclass(frozen=True)
class Render(Job[dict[int, str]]):
    """The job that returns the text of each stored schema in another format."""

    format_name: str = ""

    def run(self, parser: Parser) -> dict[int, str]:
        return {number: parser.parse(source).render(self.format_name) for number, source in self.stored}


@dataclass(frozen=True)
class Match(Job[list[int]]):
    """The job that finds the registered versions of a submitted schema.

    It returns the versions with the same canonical text or, if there are none, with one of its other spellings. The
    stored schemas are parsed first, because their text is not always canonical: another registry may have written it,
    or `normalize` may have been off.
    """

    normalize: bool = False

    def run(self, parser: Parser) -> list[int]:
        wanted = parser.digests(self.source, normalize=self.normalize)
        if wanted is None:
            return []
        stored = {n: found for n, source in self.stored if (found := parser.digests(source, normalize=self.normalize))}
        equal = [number for number, found in stored.items() if wanted.identities[0] in found.identities]
        return [number for number in equal if stored[number].text == wanted.text] or equal


@dataclass(frozen=True)
class Compare(Job[list[str]]):
    """The job that checks a new schema for compatibility with stored versions, newest first.

    It stops at the first incompatible version, and returns the messages that describe the incompatibilities.
    """

    level: str = "BACKWARD"
    policy: str = "STRICT"

    def run(self, parser: Parser) -> list[str]:
        new, is_lenient = parser.parse(self.source), self.policy == "LENIENT"
        for number, source in reversed(self.stored):
            try:
                old = parser.parse(source)
            except InvalidSchemaError as error:
                return [
                    f"Cannot check compatibility with version {number}, because its stored schema is invalid: {error}"
                ]
            messages = []
            if not self.level.startswith("FORWARD"):
                messages += [
                    f"The new schema cannot read data written with version {number}: {m}"
                    for m in new.incompatibilities(old, lenient=is_lenient)
                ]
            if not self.level.startswith("BACKWARD"):
                messages += [
                    f"Version {number} cannot read data written with the new schema: {m}"
                    for m in old.incompatibilities(new, lenient=is_lenient)
                ]
            if messages:
                return messages[:MAX_MESSAGES]
        return []


class Pending(Exception):
    """An exception that signals that a registry operation needs a schema parsing job to run first."""

    def __init__(self, job: Job[Any]) -> None:
        super().__init__()
        self.job = job


class Results:
    """The results of the schema parsing jobs of one request."""

    def __init__(self) -> None:
        self._results: dict[Job[Any], Any] = {}

    def get(self, job: Job[T]) -> T:
        """Return a job's result. Raises Pending if the job has not run, and InvalidSchemaError if the job failed."""
        if job not in self._results:
            raise Pending(job)
        result: T | InvalidSchemaError = self._results[job]
        if isinstance(result, InvalidSchemaError):
            raise result
        return result

    def compute(self, job: Job[Any], parser: Parser) -> None:
        """Run a schema parsing job and store its result, so that the request can be tried again."""
        try:
            self._results[job] = job.run(parser)
        except InvalidSchemaError as error:
            self._results[job] = error
