"""The forms of `--dependency`, and the refusal of servers on other machines. No test opens a connection."""

from __future__ import annotations

import socket
from types import SimpleNamespace

import psutil
import pytest

from blumfeld.checks.crash.dependencies.addresses import Address, parse_address, require_local
from blumfeld.checks.crash.dependencies.connection_strings import parse_connection_string


@pytest.mark.parametrize(
    "form",
    [
        "{host}:{port}",
        "{host}:{port},password=x,ssl=false",
        "postgresql+asyncpg://app:p%40ss@{host}:{port}/shop?sslmode=disable",
        "postgres://app:p@s;s@{host}:{port}/shop",
        "redis://:db@{host}:{port}/0",
        "mongodb://{host}:{port}/?directConnection=true&compressors=zlib,zstd",
        "http://{host}:{port}/v1?mail=a@b",
        "jdbc:postgresql://{host}:{port}/shop?user=app&password=a@b",
        "jdbc:sqlserver://{host}:{port};databaseName=shop;password=a@b",
        "jdbc:oracle:thin:@//{host}:{port}/shop",
        "r2dbc:pool:postgresql://{host}:{port}/shop",
        "app:secret@tcp({host}:{port})/shop?parseTime=true",
        "host={host} port={port} password=a;b dbname=shop",
        r"password='a \' host=b' host={host} port={port}",
        'Host={host};Port={port};User ID=app;Password="a;port=1"',
        "Server={host},{port};Database=shop",
    ],
)
def test_only_the_server_is_replaced(form):
    address = parse_address("DB", {"DB": form.format(host="db", port=7000)})
    assert (address.host, address.port) == ("db", 7000)
    assert address.variables(8000) == {"DB": form.format(host="127.0.0.1", port=8000)}


@pytest.mark.parametrize(
    ("value", "server", "replaced"),
    [
        ("redis://localhost", ("localhost", 6379), "redis://localhost:8000"),
        ("jdbc:postgresql://[::1]/shop", ("::1", 5432), "jdbc:postgresql://127.0.0.1:8000/shop"),
        ("postgres://db/shop", ("db", 5433), "postgres://127.0.0.1:8000/shop"),
        ("host = 'db' password=", ("db", 5433), "port=8000 host=127.0.0.1 password="),
        ("host=localhost hostaddr=192.0.2.1", ("192.0.2.1", 5433), "port=8000 host=localhost hostaddr=127.0.0.1"),
    ],
)
def test_the_server_is_the_one_that_the_client_would_use(value, server, replaced):
    address = parse_address("DB", {"DB": value, "PGPORT": "5433"})
    assert ((address.host, address.port), address.variables(8000)) == (server, {"DB": replaced})


def test_two_variables_and_a_fixed_port():
    assert parse_address("H:P", {"H": "::1", "P": "7000"}).variables(8000) == {"H": "127.0.0.1", "P": "8000"}
    assert parse_address("8000=[::1]:7000", {}) == Address("8000=[::1]:7000", "::1", 7000, listen_port=8000)


@pytest.mark.parametrize(
    "form", ["postgres://shop@db/{0}", "postgres://db/{0}?dbname={0}&a=b", "host=db dbname={0}", "Host=db;Database={0}"]
)
def test_every_mention_of_the_database_is_replaced(form):
    assert parse_connection_string(form.format("shop")).with_database("copy") == form.format("copy")


@pytest.mark.parametrize(
    ("option", "value", "message"),
    [
        ("postgres://app:secret@db/shop", "", "the name of a variable"),
        ("DB", "", "DB is not set"),
        ("DB", "secret", "DB_HOST:DB_PORT"),
        ("DB", "db:65536", "from 1 to 65535"),
        ("0=db:1", "", "from 1 to 65535"),
        ("7000=localhost:7000", "", "server's own port"),
        ("DB", "postgres://app:secret@/shop?host=/run", "one host"),
        ("DB", "postgres://app:secret@localhost/shop?host=db", "one host"),
        ("DB", "postgres://app:secret@a:1,b:2/shop", "one host"),
        ("DB", "postgres://app:12/secret@db/shop", "percent-encoded"),
        ("DB", "mongodb+srv://app:secret@db/shop", "one host"),
        ("DB", "host=/run password=secret", "one host"),
        ("DB", "host=a,b password=secret", "one host"),
        ("DB", "host=db password=my secret", "one host"),
    ],
)
def test_an_error_names_the_fix_but_no_password(option, value, message):
    with pytest.raises(ValueError, match=message) as raised:
        parse_address(option, {"DB": value})
    assert "secret" not in str(raised.value)


def test_every_address_of_a_server_must_belong_to_this_machine(monkeypatch):
    ips = ["127.0.0.2", "::1", "::ffff:127.0.0.1", "0.0.0.0", "192.0.2.1"]

    def resolve(host, port, **_):
        if not ips:
            raise socket.gaierror
        return [(0, 0, 0, "", (ip, port)) for ip in ips]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    monkeypatch.setattr(psutil, "net_if_addrs", lambda: {"eth0": [SimpleNamespace(address="192.0.2.1")]})
    address = Address("DB", "db.invalid", 5432)
    require_local(address)
    ips.append("192.0.2.2")
    with pytest.raises(ValueError, match=r"not this machine.*--allow-remote"):
        require_local(address)
    ips.clear()
    with pytest.raises(ValueError, match=r"cannot resolve db\.invalid"):
        require_local(address)


@pytest.mark.parametrize(
    "text",
    [
        "localhost:6379,ssl=false,db.invalid:6379",
        "amqp://u:p@localhost:5672;amqp://u:p@db.invalid:5672",
        "jdbc:sqlserver://localhost:1433;serverName=db.invalid",
        "Server=localhost,1433;Failover Partner=db.invalid",
        "postgresql://localhost/shop?%68ost=db.invalid",
        "mysql://root:pa@ss?x@localhost/db",
    ],
)
def test_a_second_server_among_the_parameters_is_refused(text):
    with pytest.raises(ValueError, match="must name one host"):
        parse_address("URL", {"URL": text})
