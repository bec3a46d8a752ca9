"""The environment variables and the broker property with which clients find a schema registry."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

URL: Final = "SCHEMA_REGISTRY_URL"
OWN_URL: Final = "BLUMFELD_SCHEMA_REGISTRY"
"""The variable that is equivalent to the `--registry` option of `produce`, `consume` and `console`."""
USER_INFO: Final = "SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO"
CA_FILE: Final = "SCHEMA_REGISTRY_CA_FILE"
CERT_FILE: Final = "SCHEMA_REGISTRY_CERT_FILE"
URL_PROPERTY: Final = "blumfeld.registry.url"
"""The broker property with which a cluster advertises its registry."""


def with_registry(environment: Mapping[str, str], url: str, user_info: str) -> dict[str, str]:
    """Return a copy of `environment` that points clients at the schema registry `url`.

    If `url` is empty, the registry variables are removed instead.
    """
    replaced = (URL, OWN_URL, USER_INFO, *(() if url.startswith("https:") else (CA_FILE, CERT_FILE)))
    kept = {name: value for name, value in environment.items() if name not in replaced}
    return kept | {name: value for name, value in ((URL, url), (OWN_URL, url), (USER_INFO, user_info)) if value}
