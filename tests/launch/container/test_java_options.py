"""Tests the JAAS file named in KAFKA_OPTS."""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.cluster.metadata.security import SecurityImage
from blumfeld.config.values import ConfigError
from blumfeld.env.environment import Env
from blumfeld.env.platform import system
from blumfeld.launch.container.java_options import jaas_file
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import resolve
from blumfeld.security.sasl.mechanisms import serve_mechanisms

TEXT = """
KafkaServer {
  org.apache.kafka.common.security.plain.PlainLoginModule required
    username="admin" password="a;b" user_alice="secret";
  org.apache.kafka.common.security.scram.ScramLoginModule required;
};
inner.KafkaServer { x.PlainLoginModule required user_bob="other"; };
Client { org.apache.zookeeper.server.auth.DigestLoginModule required username="zk" password="zk"; };
"""


def served(path: Path, listener: str) -> object:
    environment = {
        "KAFKA_OPTS": f"-Xmx1g -Djava.security.auth.login.config={path} -Dx=y",
        "KAFKA_SASL_ENABLED_MECHANISMS": "PLAIN",
    }
    config = resolve(StartOptions(port=1), environment).config
    return serve_mechanisms(listener, config, Env.real(), SecurityImage)["PLAIN"]()


def test_jaas_file_sections_apply_to_their_listeners(tmp_path: Path) -> None:
    path = tmp_path / "jaas.conf"
    path.write_text(TEXT)
    assert served(path, "OUTER").step(b"\0alice\0secret").principal.name == "alice"
    assert served(path, "INNER").step(b"\0bob\0other").principal.name == "bob"


@pytest.mark.parametrize(("text", "says"), [(None, "No such file"), ("KafkaServer { x }", "`required` after x")])
def test_missing_or_invalid_jaas_file_is_named_in_the_error(tmp_path: Path, text: str | None, says: str) -> None:
    path = tmp_path / "jaas.conf"
    if text is not None:
        path.write_text(text)
    with pytest.raises(ConfigError, match=says) as error:
        served(path, "OUTER")
    assert str(path) in str(error.value)


def test_jaas_file_url_can_start_with_a_drive_letter_on_windows(monkeypatch):
    monkeypatch.setattr(system, "HAS_DRIVES", True)
    environment = {"KAFKA_OPTS": "-Djava.security.auth.login.config=file:///C:/My%20Kafka/jaas.conf"}
    assert jaas_file(environment) == "C:/My Kafka/jaas.conf"
