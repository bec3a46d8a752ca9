"""Tests line continuations and escapes in `KAFKA_*` values."""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.config.values import ConfigError
from blumfeld.launch.container.variable_escapes import with_escapes_applied
from tests.helpers.certificates import Certificates
from tests.launch.security.admission import JAAS, PLAIN, accepts_password, node, principal_by_tls, started, variables


@pytest.mark.parametrize(
    ("options", "password"),
    [
        ('\\\nuser_ada="other" \\\n  user_sam="secret";\n', "secret"),
        ('\\\r\n user_sam="sec\\\n  ret";', "secret"),
        (r"user_sam=\"secret\";", "secret"),
        (r'user_sam="a\\b\"c";', 'a\\b"c'),
        (r"user_sam=a\nb;", r"a\nb"),
    ],
)
def test_escapes_in_jaas_config(options: str, password: str) -> None:
    properties = {**node("SASL_PLAINTEXT"), "sasl.enabled.mechanisms": "PLAIN", JAAS: f"{PLAIN} {options}"}
    config = started(variables(properties))
    assert accepts_password(config, "sam", password)
    assert not accepts_password(config, "sam", "other")


@pytest.mark.quick_sample(one_in=8)
@pytest.mark.parametrize("line_end", ["\n", "\\n", "\\\n", "\\n\\\n"])
@pytest.mark.parametrize("rule", [r"RULE:^CN=(\\w+)$/$1/,DEFAULT", r"RULE:^CN=(\w+)$/$1/,DEFAULT"])
def test_escapes_in_pem_values_and_mapping_rules(tmp_path: Path, line_end: str, rule: str) -> None:
    files = Certificates(tmp_path)
    issued = files.authority.issue("localhost")
    texts = {
        "ssl.keystore.key": issued.key,
        "ssl.keystore.certificate.chain": issued.chain,
        "ssl.truststore.certificates": files.authority.certificate,
    }
    properties = {
        **node("SSL"),
        **{name: text.replace("\n", line_end) for name, text in texts.items()},
        "ssl.keystore.type": "PEM",
        "ssl.truststore.type": "PEM",
        "ssl.client.auth": "required",
        "ssl.principal.mapping.rules": rule,
    }
    config = started(variables(properties))
    assert principal_by_tls(config, files.issue("sam.pem", "sam")) == "sam"
    assert principal_by_tls(config, None) is None


@pytest.mark.parametrize(
    ("variable", "value", "applied"),
    [
        ("KAFKA_SSL_KEYSTORE_PASSWORD", r"a\\b\n\u", None),
        ("KAFKA_LISTENER_NAME_MY_OWN_LISTENER_SSL_KEY_PASSWORD", r"a\\b", None),
        ("KAFKA_CLIENT_PASSWORDS", r"a\\b", None),
        ("KAFKA_DELEGATION_TOKEN_SECRET_KEY", r"a\\b", None),
        ("KAFKA_LOG_DIRS", r"C:\temp\new", None),
        ("KAFKA_SUPER_USERS", r"User:CN=a\,b", None),
        ("KAFKA_SUPER_USERS", r"User:CN=a\\,b", r"User:CN=a\,b"),
        ("KAFKA_CFG_LISTENERS", "A://:1,\\\n  B://:2", "A://:1,B://:2"),
        ("KAFKA_BROKER_RACK", r"z\u00fcrich", "zürich"),
    ],
)
def test_escapes_are_applied_except_in_passwords_and_paths(variable: str, value: str, applied: str | None) -> None:
    assert with_escapes_applied({variable: value}) == {variable: applied or value}


def test_a_malformed_unicode_escape_names_the_variable() -> None:
    with pytest.raises(ConfigError, match=r"KAFKA_BROKER_RACK.*four hexadecimal digits"):
        with_escapes_applied({"KAFKA_BROKER_RACK": r"\\\u12"})
