"""Tests for parsing `sasl.jaas.config` and JAAS files."""

from __future__ import annotations

import pytest

from blumfeld.config.kafka_config import Config, Layer
from blumfeld.config.values import ConfigError
from blumfeld.security.sasl.jaas import JaasError, format_login_module, login_module, parse_jaas, parse_jaas_file

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule"


@pytest.mark.parametrize(
    ("text", "options"),
    [
        (f'{PLAIN} required username="alice" password="s e;c=r}}t";', {"username": "alice", "password": "s e;c=r}t"}),
        (f"{PLAIN} required\n  username='a\"b'\n  password=a-1.2$_\n;", {"username": 'a"b', "password": "a-1.2$_"}),
        (f'{PLAIN} REQUIRED a="\\"q\\" \\\\ \\101\\t";', {"a": '"q" \\ A\t'}),
        (f'/* users */ {PLAIN} required // of the\n a=1 ;', {"a": "1"}),
        (f"{PLAIN} required;", {}),
    ],
)  # fmt: skip
def test_login_module_and_options_are_parsed(text: str, options: dict[str, str]) -> None:
    (module,) = parse_jaas(text)
    assert (module.name, module.short_name, module.options) == (PLAIN, "PlainLoginModule", options)


@pytest.mark.parametrize(
    ("text", "says"),
    [
        (f'{PLAIN} required password="topsecret"', "`;` is missing after the last option"),
        (f'{PLAIN} required password="topsecret;', "unterminated quote on line 1"),
        (f'{PLAIN} password="topsecret";', "`required` is missing after"),
        (f"{PLAIN} required password=top topsecret;", "password contains spaces, put it in quotes"),
        (f"{PLAIN} required password=;", "the value of option password is missing before `;`"),
        ("", "no login module"),
        (f"{PLAIN}", "is missing at the end"),
    ],
)
def test_syntax_error_names_the_cause_without_leaking_secrets(text: str, says: str) -> None:
    with pytest.raises(JaasError) as error:
        parse_jaas(text)
    assert says in str(error.value)
    assert "topsecret" not in str(error.value)


def test_jaas_file_is_parsed_into_sections() -> None:
    text = f"KafkaServer {{\n {PLAIN} required a=b;\n x.ScramLoginModule required; }};\nClient {{ y.Z optional b=c; }}"
    sections = parse_jaas_file(text)
    assert {name: [module.short_name for module in modules] for name, modules in sections.items()} == {
        "KafkaServer": ["PlainLoginModule", "ScramLoginModule"],
        "Client": ["Z"],
    }


def test_formatted_entry_round_trips() -> None:
    options = {"username": 'a"b\\c', "password": "new\nline;"}
    assert parse_jaas(format_login_module(PLAIN, list(options.items())))[0].options == options


def test_wrong_login_module_is_named_in_the_error() -> None:
    config = Config([Layer("a file", {"sasl.jaas.config": f'{PLAIN} required password="topsecret";'})])
    assert login_module(config, "PlainLoginModule", "p") is not None
    with pytest.raises(ConfigError, match=r"login module ScramLoginModule, but .* has only org") as error:
        login_module(config, "ScramLoginModule", "listener.name.x.scram-sha-256.sasl.jaas.config")
    assert "topsecret" not in str(error.value)
