r"""Decode line continuations and backslash escapes in `KAFKA_*` values.

Other images write these values into a properties file, so compose files use that format: a trailing `\` continues a
line, `\n` breaks a PEM line, and `\\w` is the regular expression `\w`. Values that were not written for that format
keep their meaning:

- Passwords are never changed, and neither is a JAAS configuration that is valid as it is.
- Paths keep their backslashes.
- A value keeps its backslashes if it contains a sequence that is not a valid escape, such as `\w` or `\,`, and
  contains no `\\`. A properties file parser would drop those backslashes.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from blumfeld.config.options import LISTENER_PREFIX, find_option, is_known, redact_value
from blumfeld.config.properties import unescape
from blumfeld.config.tables.own import PREFIX as OWN_PREFIX
from blumfeld.config.values import ConfigError
from blumfeld.config.variables import environment_properties

_PEM: Final = ("ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.truststore.certificates")
_PATHS: Final = (".dir", ".dirs", ".location", ".file", ".paths")
_CONTINUATION: Final = r"(\\\\)|\\(?:\r\n|\r|\n)[ \t\f]*"
_NOT_AN_ESCAPE: Final = r"""\\(?![tnrf=:#! "']|u[0-9a-fA-F]{4})"""


def with_escapes_applied(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the environment with properties-file escapes decoded in the `KAFKA_*` values.

    Raises ConfigError for a malformed Unicode escape.
    """
    applied = dict(environment)
    for variable, value in environment.items():
        if "\\" not in value:
            continue
        for name in environment_properties({variable: value}):
            try:
                applied[variable] = _apply(name, value)
            except ValueError:
                reason = (
                    "The value contains a malformed Unicode escape. Write four hexadecimal digits after \\u, or "
                    "write \\\\ for a backslash"
                )
                raise ConfigError(variable, redact_value(name, value), "environment", reason=reason) from None
    return applied


def _apply(name: str, value: str) -> str:
    joined = re.sub(_CONTINUATION, lambda match: match[1] or "", value)
    if name.endswith("sasl.jaas.config"):
        from blumfeld.security.sasl.jaas import is_jaas

        return value if is_jaas(value) else unescape(joined)
    if name.endswith(_PEM):
        return unescape(joined)
    option = find_option(name)
    if name.startswith(OWN_PREFIX) or (option is not None and option.sensitive):
        return value
    if name.endswith(("password", "secret")) or not (is_known(name) or name.startswith(LISTENER_PREFIX)):
        return value
    if name.endswith(_PATHS) or ("\\\\" not in joined and re.search(_NOT_AN_ESCAPE, joined)):
        return joined
    return unescape(joined)
