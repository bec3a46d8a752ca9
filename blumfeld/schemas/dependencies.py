"""Check that the optional libraries of the `schemas` extra are installed."""

from importlib.util import find_spec

from blumfeld.schemas.errors import MissingDependencyError


def require(format_name: str, *modules: str) -> None:
    """Raise `MissingDependencyError` unless all of the modules can be imported."""
    try:
        if all(map(find_spec, modules)):
            return
    except ModuleNotFoundError:  # the parent package is missing too
        pass
    raise missing_dependency(format_name)


def missing_dependency(format_name: str) -> MissingDependencyError:
    """Create the `MissingDependencyError` that tells the user which libraries to install."""
    return MissingDependencyError(
        f"{format_name} support requires additional packages. Install them with:"
        " pip install 'googleapis-common-protos>=1.56.4' 'jsonschema>=4.18' 'protobuf>=4.25'"
    )
