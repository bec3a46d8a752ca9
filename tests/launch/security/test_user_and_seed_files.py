"""Tests encodings, comments and duplicate keys in user files and seed files."""

from __future__ import annotations

from pathlib import Path

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from blumfeld.config.properties import parse_properties
from blumfeld.launch.processes.broker import BrokerProcess
from blumfeld.launch.security.users import read_users
from blumfeld.launch.seed.seed_file import Seed, SeedError, read_seed
from blumfeld.node.errors import StartError
from tests.launch.brokers import failed_start_output


def users_of(path: Path, content: bytes) -> dict[str, str]:
    path.write_bytes(content)
    return read_users([f"@{path}"], lambda name: "")


def seed_of(path: Path, text: str) -> Seed:
    path.write_text(text)
    return read_seed(path)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "latin-1"])
def test_a_user_file_is_read_in_any_common_encoding(tmp_path: Path, encoding: str) -> None:
    text = "sam:grüße\r\n#bob:old\r\n\r\n  # note\r\nada:with # sign\r\n"
    assert users_of(tmp_path / "users", text.encode(encoding)) == {"sam": "grüße", "ada": "with # sign"}


@pytest.mark.parametrize("content", [b"", b"\xef\xbb\xbf\r\n", b"#bob:old\n"])
def test_a_user_file_without_users_is_rejected(tmp_path: Path, content: bytes) -> None:
    with pytest.raises(StartError, match="contains no users"):
        users_of(tmp_path / "users", content)


def test_an_invalid_user_line_is_named_without_its_password(tmp_path: Path) -> None:
    with pytest.raises(StartError, match="line 2") as raised:
        users_of(tmp_path / "users", b"sam:secret\n:hush\n")
    assert "hush" not in str(raised.value)


@pytest.mark.parametrize("password", [" hush", "hush ", " hush ", "\thush", "hush\xa0", "hush", "hu sh"])
@pytest.mark.parametrize("line_end", ["", "\n", "\r\n"])
def test_a_space_around_a_password_in_a_file_is_kept_with_a_warning(tmp_path, capsys, password, line_end):
    assert users_of(tmp_path / "users", f"ada:x\n  sam:{password}{line_end}".encode())["sam"] == password
    warning = capsys.readouterr().err
    if password in ("hush", "hu sh"):
        assert not warning
    else:
        assert warning.startswith("Warning: --user: the password of sam begins or ends with a space")
        assert ("line 2" in warning, "hush" in warning, warning.count("\n")) == (True, False, 1)


def test_a_password_that_is_not_in_a_file_causes_no_warning(tmp_path, capsys):
    (tmp_path / "users").write_text("ada\n")
    assert read_users(["sam: x", f"@{tmp_path / 'users'}"], lambda name: " y") == {"sam": " x", "ada": " y"}
    assert not capsys.readouterr().err


SEEDS = {
    "seed.json": '{"topics": {"t": {"records": ["TEXT"]}}}',
    "seed.yaml": 'topics:\n  t:\n    records: ["TEXT"]\n',
    "seed.toml": '[topics.t]\nrecords = ["TEXT"]\n',
}


@pytest.mark.parametrize("name", SEEDS)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
def test_only_a_seed_in_windows_1252_causes_a_warning(tmp_path, capsys, name, encoding):
    text = "it\u2019s 5 € für Œ"
    (tmp_path / name).write_bytes(SEEDS[name].replace("TEXT", text).encode(encoding))
    assert read_seed(tmp_path / name).topics[0].records[0].value == text.encode()
    assert capsys.readouterr().err.count(f"{name} is not UTF-8, so it is read as Windows-1252") == (
        encoding == "cp1252"
    )


def test_the_undefined_bytes_of_windows_1252_and_other_files_stay_latin_1(tmp_path):
    high = bytes(range(0x80, 0x100))
    (tmp_path / "seed.json").write_bytes(SEEDS["seed.json"].encode().replace(b"TEXT", high))
    text = read_seed(tmp_path / "seed.json").topics[0].records[0].value.decode()
    for byte, char in zip(high, text, strict=True):
        assert char == bytes([byte]).decode("latin-1" if byte in b"\x81\x8d\x8f\x90\x9d" else "cp1252")
    assert users_of(tmp_path / "users", b"sam:a\x80\x92b") == {"sam": "a\x80\x92b"}
    assert parse_properties(b"name=a\x80\x92b") == {"name": "a\x80\x92b"}


@pytest.mark.slow
def test_only_the_users_of_the_file_can_authenticate(tmp_path: Path) -> None:
    file = tmp_path / "users"
    file.write_bytes(b"")
    assert "contains no users" in failed_start_output("--user", f"@{file}")
    file.write_bytes(b"\xef\xbb\xbfsam:secret\r\n#bob:old\r\n")
    arguments = ["up", "--port", "0", "--user", f"@{file}", "--sasl", "plain"]
    broker = BrokerProcess(arguments, ready_file=str(tmp_path / "ready"), log_file=str(tmp_path / "log"))
    broker.start()

    def list_brokers(name: str, password: str, timeout_s: float) -> list[int]:
        login = {"sasl.mechanism": "PLAIN", "sasl.username": name, "sasl.password": password}
        admin = AdminClient({"bootstrap.servers": address, "security.protocol": "SASL_PLAINTEXT", **login})
        return list(admin.list_topics(timeout=timeout_s).brokers)

    try:
        address = broker.wait_ready(60).bootstrap_servers
        assert list_brokers("sam", "secret", 60) == [1]
        with pytest.raises(KafkaException):
            list_brokers("#bob", "old", 1)
    finally:
        broker.stop()


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("seed.json", '{"topics": {"t": {"records": ["a"]}, "t": {"records": ["b"]}}}'),
        ("seed.json", '{"topics": {"t": {"records": [{"value": "a", "value": "b"}]}}}'),
        ("seed.yaml", '{"topics": {"t": {}, "t": {}}}'),
        ("seed.yaml", "topics:\n  t: {}\n  t: {}\n"),
        ("seed.yaml", "users: ['a:x', 'a:y']\n"),
        ("seed.toml", '[topics.t.config]\nretention.ms = 1\n"retention.ms" = 2\n'),
        ("seed.toml", '[topics.a.b]\n[topics."a.b"]\n'),
    ],
)
def test_a_duplicate_key_in_a_seed_is_rejected(tmp_path: Path, name: str, text: str) -> None:
    with pytest.raises(SeedError, match=r"duplicate (key|topic)"):
        seed_of(tmp_path / name, text)


def test_dotted_toml_keys_are_names(tmp_path: Path) -> None:
    text = """
        users.ada.lovelace = "secret"
        [topics.t.config]
        retention.ms = 3600000
        min.insync.replicas = 1
        [topics.orders.eu]
        partitions = 2
    """
    seed = seed_of(tmp_path / "seed.toml", text)
    assert [(topic.name, topic.partitions, topic.config) for topic in seed.topics] == [
        ("t", -1, {"retention.ms": "3600000", "min.insync.replicas": "1"}),
        ("orders.eu", 2, {}),
    ]
    assert seed.users == {"ada.lovelace": "secret"}


def test_a_misspelled_toml_table_is_not_taken_for_a_topic(tmp_path: Path) -> None:
    with pytest.raises(SeedError, match="did you mean config"):
        seed_of(tmp_path / "seed.toml", "[topics.t.confg]\nretention.ms = 1\n")


def test_a_dotted_toml_key_names_a_header(tmp_path: Path) -> None:
    seed = seed_of(tmp_path / "seed.toml", '[[topics.t.records]]\nvalue = "a"\nheaders.trace.id = "7"\n')
    assert seed.topics[0].records[0].headers == (("trace.id", b"7"),)
