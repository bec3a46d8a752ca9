"""Map a client certificate's distinguished name to a principal with `ssl.principal.mapping.rules`.

The rule syntax is Apache Kafka's, with Java regular expressions and replacements. The first rule that matches the whole
name is used.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.config.java_patterns import compile_java_pattern
from blumfeld.security.principal import ANONYMOUS, Principal
from blumfeld.security.tls.certificates import read_certificate
from blumfeld.security.tls.stores import config_error

if TYPE_CHECKING:
    from collections.abc import Callable

    from blumfeld.config.kafka_config import Config

_OPTION = "ssl.principal.mapping.rules"
_RULE = r"(DEFAULT)|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?).*?|.*?"
_RULES = re.compile(rf"\s*({_RULE})\s*(?:,\s*|$)")
_ONE_RULE = re.compile(_RULE)
_REFERENCE = re.compile(r"\\(.)|\$\{(\w+)\}|\$(\d+)", re.DOTALL)


class NoMatchingRuleError(Exception):
    """No mapping rule matches a distinguished name."""


class _Rule(NamedTuple):
    pattern: re.Pattern[str] | None
    replacement: str
    convert: Callable[[str], str]

    def apply(self, name: str) -> str | None:
        if self.pattern is None:
            return name
        if self.pattern.fullmatch(name) is None:
            return None
        return self.convert(self.pattern.sub(self._replaced, name))

    def _replaced(self, match: re.Match[str]) -> str:
        def expand(reference: re.Match[str]) -> str:
            escaped, group, number = reference.groups()
            if escaped is not None:
                return str(escaped)
            if group is not None:
                return match[group] or ""
            for end in range(len(number), 0, -1):  # as in Java, use the longest valid group number
                if int(number[:end]) <= match.re.groups:
                    return (match[int(number[:end])] or "") + number[end:]
            return reference[0]

        return _REFERENCE.sub(expand, self.replacement)


class PrincipalMapper:
    """The principal mapping rules of one listener. The constructor raises ConfigError for invalid rules."""

    def __init__(self, config: Config) -> None:
        self._rules = tuple(_rules(config))

    def from_certificate(self, certificate: bytes | None) -> Principal:
        """Return the principal for a client's DER certificate, or ANONYMOUS if there is no certificate.

        Raise NoMatchingRuleError if no mapping rule matches the certificate's subject.
        """
        if certificate is None:
            return ANONYMOUS
        return self.from_subject(read_certificate(certificate).subject)

    def from_subject(self, subject: str) -> Principal:
        """Return the principal for a distinguished name. Raise NoMatchingRuleError if no rule matches."""
        for rule in self._rules:
            name = rule.apply(subject)
            if name is not None:
                return Principal("User", name)
        raise NoMatchingRuleError(f"no rule in {_OPTION} matches the certificate subject {subject}")


def _rules(config: Config) -> list[_Rule]:
    rules = []
    for text in (match[1] for match in _RULES.finditer(config.str(_OPTION))):
        match = _ONE_RULE.match(text)
        if match is None or match.end() != len(text):
            raise config_error(
                config,
                _OPTION,
                reason=(
                    f"The rule {text!r} is malformed. Write each rule as RULE:pattern/replacement/[LU] or "
                    "DEFAULT, and separate the rules with commas"
                ),
            )
        if match[1] is not None:
            rules.append(_Rule(None, "", str))
        elif match[2] is not None:
            try:
                pattern = compile_java_pattern(match[2])
            except re.error as error:
                raise config_error(
                    config, _OPTION, reason=f"The pattern {match[2]!r} is not a valid regular expression: {error}"
                ) from error
            for _, group, _ in _REFERENCE.findall(match[3]):
                if group and group not in pattern.groupindex:
                    raise config_error(
                        config,
                        _OPTION,
                        reason=(
                            f"The rule {text!r} refers to capture group {group}, which its pattern does not define. "
                            "Correct the pattern or the replacement"
                        ),
                    )
            rules.append(_Rule(pattern, match[3], {"L": str.lower, "U": str.upper}.get(match[4], str)))
    return rules
