"""Resolution of the type names in Protobuf files, according to the language's scoping rules."""

from __future__ import annotations

from typing import Final

from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.limits import MAX_MESSAGE_DEPTH
from blumfeld.schemas.protobuf.descriptors import Field, Proto, join, walk_messages

_TYPES: Final = ("message", "enum")


class Symbols:
    """The symbol table of a set of Protobuf files, used to resolve type names.

    Files are linked one at a time, imports first.
    """

    def __init__(self) -> None:
        self._definitions: dict[str, tuple[str, str]] = {}
        """For each fully qualified name, its kind of definition and the file that defines it."""
        self._packages: dict[str, set[str]] = {}
        """The files in each package and its subpackages."""
        self._exports: dict[str, set[str]] = {}
        """For each file, the files whose definitions become visible when it is imported."""
        self._visible: set[str] = set()
        self.missing_imports: list[str] = []
        """The imported paths for which there is no file. They are an error only if a type cannot be resolved."""
        self.spellings: dict[tuple[str, str], str] = {}
        """The spelling of each type name in the most recently linked file.

        The keys are (scope, fully qualified name) pairs.
        """

    def link(self, file: Proto) -> None:
        """Add the definitions of a file, and replace its type names with fully qualified ones."""
        imports = [self._exports.get(name, set()) for name in file.dependency]
        self._visible = {file.name}.union(*imports)
        self._exports[file.name] = {file.name}.union(*(imports[index] for index in file.public_dependency))
        self.spellings = {}
        messages = list(walk_messages(file))
        self._define(file, messages)
        for scope, owner in [(file.package, file), *messages]:
            for field in (*getattr(owner, "field", ()), *owner.extension):
                user = f"field {join(scope, field.name)}"
                if field.extendee:
                    field.extendee = self._qualify(field.extendee, scope, ("message",), user)
                if field.type_name:
                    field.type_name = self._qualify(field.type_name, scope, _TYPES, user)
                    if not field.HasField("type"):
                        is_enum = self._definitions[field.type_name[1:]][0] == "enum"
                        field.type = Field.TYPE_ENUM if is_enum else Field.TYPE_MESSAGE
        for service in file.service:
            for method in service.method:
                user = f"method {join(service.name, method.name)}"
                method.input_type = self._qualify(method.input_type, file.package, ("message",), user)
                method.output_type = self._qualify(method.output_type, file.package, ("message",), user)

    def resolve(self, name: str, scope: str, kinds: tuple[str, ...]) -> str | None:
        """Resolve a Protobuf name to its fully qualified name, or return None if it is not defined.

        The lookup starts in `scope` and continues outwards. `scope` must belong to the file most recently passed to
        `link`.
        """
        full_name = name[1:]
        if not name.startswith("."):
            # The innermost scope that defines the first component decides, even if it lacks the other components.
            first, dot, _ = name.partition(".")
            wanted = ("package", *_TYPES) if dot else kinds
            while scope and self._kind(f"{scope}.{first}") not in wanted:
                scope = scope.rpartition(".")[0]
            full_name = f"{scope}.{name}" if scope else name
        return full_name if self._kind(full_name) in kinds else None

    def _qualify(self, name: str, scope: str, kinds: tuple[str, ...], user: str) -> str:
        full_name = self.resolve(name, scope, kinds)
        if full_name is None:
            advice = "Define it, or import the file that defines it."
            if self.missing_imports:
                paths = " or ".join(repr(path[:200]) for path in self.missing_imports[:5])
                advice = f"The import {paths} was not found. Add a reference with that name."
            raise InvalidSchemaError(f"Unknown {' or '.join(kinds)} {name[:200]!r} in {user}. {advice}")
        qualified = f".{full_name}"
        self.spellings.setdefault((scope, qualified), name)
        return qualified

    def _kind(self, full_name: str) -> str | None:
        kind, file_name = self._definitions.get(full_name, (None, None))
        if file_name in self._visible:
            return kind
        return None if self._visible.isdisjoint(self._packages.get(full_name, ())) else "package"

    def _define(self, file: Proto, messages: list[tuple[str, Proto]]) -> None:
        package = join("", file.package)
        if package.count(".") >= MAX_MESSAGE_DEPTH:
            raise InvalidSchemaError(f"The package name exceeds the limit of {MAX_MESSAGE_DEPTH} components.")
        while package:
            self._packages.setdefault(package, set()).add(file.name)
            package = package.rpartition(".")[0]
        for full_name, _ in messages:
            self._definitions[full_name] = ("message", file.name)
        for scope, owner in [(file.package, file), *messages]:
            for kind, items in (("enum", owner.enum_type), ("extension", owner.extension)):
                for item in items:
                    self._definitions[join(scope, item.name)] = (kind, file.name)
