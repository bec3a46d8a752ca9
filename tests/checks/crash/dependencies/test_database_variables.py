"""The variables that name the database of `--postgres`."""

from __future__ import annotations

from contextlib import closing

import pytest

from blumfeld.checks.crash.dependencies.database_variables import find_aliases, parse_database
from blumfeld.checks.crash.dependencies.servers import Dependencies

URL = {"URL": "postgresql://localhost/shop"}
SEPARATE = {"DB_HOST": "127.0.0.1", "DB_PORT": "5432", "DB_NAME": "shop", "DB_USER": "shop", "DB_PASSWORD": "secret"}


def redirected(environment, proxy_port=8000):
    aliases = find_aliases(parse_database("URL", URL)[0].address, "shop", environment)
    return {name: value for alias in aliases for name, value in alias.leading_to("copy", proxy_port).items()}


@pytest.mark.parametrize(
    "names",
    [
        "DB_HOST DB_PORT DB_NAME",
        "PGHOST PGPORT PGDATABASE",
        "POSTGRES_SERVER POSTGRES_PORT POSTGRES_DB",
        "RDS_HOSTNAME RDS_PORT RDS_DB_NAME",
        "APP__DB__HOST APP__DB__PORT APP__DB__DBNAME",
        "db_host db_port db_name",
        "STORE_HOST STORE_PORT STORE_NAME",
        "SERVICE_HOST SERVICE_PORT SERVICE_DB",
        "APP_DB_HOST APP_DB_PORT APP_DB_NAME",
        "DB_SERVICE_HOST DB_SERVICE_PORT DB_SERVICE_NAME",
        "REDISTRIBUTION_HOST REDISTRIBUTION_PORT REDISTRIBUTION_DB",
        "MONGO_TO_PG_HOST MONGO_TO_PG_PORT MONGO_TO_PG_DB",
        "REDIS_SYNC_DB_HOST REDIS_SYNC_DB_PORT REDIS_SYNC_DB_NAME",
        "PRICE_ORACLE_DB_HOST PRICE_ORACLE_DB_PORT PRICE_ORACLE_DB_NAME",
        "KAFKA_SINK_HOST KAFKA_SINK_PORT KAFKA_SINK_DB",
    ],
)
def test_variables_with_one_prefix_lead_to_the_copy(names):
    host, port, database = names.split()
    environment = {host: "localhost", port: "5432", database: "shop", "DB_USER": "shop", "APP_NAME": "shop"}
    assert redirected(environment) == {host: "localhost", port: "8000", database: "copy"}
    assert redirected(environment, proxy_port=None) == {database: "copy"}
    del environment[port]
    assert redirected(environment) == {host: "localhost", port: "8000", database: "copy"}


@pytest.mark.parametrize(
    "other", [{"DB_HOST": "db.invalid"}, {"DB_HOST": "/run"}, {"DB_PORT": "3306"}, {"DB_PORT": "x"}, {"DB_NAME": "crm"}]
)
def test_variables_for_another_database_are_kept(other):
    assert redirected(SEPARATE | other) == {}


@pytest.mark.parametrize(
    "names",
    [
        "APP_HOST APP_PORT APP_NAME",
        "service_host service_port service_name",
        "MONGO_HOST MONGO_PORT MONGO_DB",
        "MONGO_DB_HOST MONGO_DB_PORT MONGO_DB_NAME",
        "SPRING_DATA_MONGODB_HOST SPRING_DATA_MONGODB_PORT SPRING_DATA_MONGODB_DATABASE",
        "MYSQLHOST MYSQLPORT MYSQLDATABASE",
    ],
)
def test_variables_of_the_service_or_another_server_are_kept_unless_they_have_the_port_of_the_database(names):
    host, port, database = names.split()
    environment = {host: "localhost", database: "shop"}
    assert redirected(environment) == {}
    assert redirected(environment | {port: "5432"})[database] == "copy"


def test_three_variables_can_be_named():
    named, settings = parse_database("DB_HOST:DB_PORT:STORE", SEPARATE | {"STORE": "crm"})
    assert settings == {"dbname": "crm", "user": "shop", "password": "secret"}
    assert named.leading_to("copy", 8000) == {"DB_HOST": "127.0.0.1", "DB_PORT": "8000", "STORE": "copy"}


@pytest.mark.parametrize(
    ("option", "message"),
    [
        ("DB_HOST", "DB_HOST:DB_PORT:DB_NAME"),
        ("DB_HOST:DB_PORT", "DB_HOST:DB_PORT:DB_NAME"),
        ("DB_HOST:DB_PORT:TYPO", "TYPO is not set"),
        ("DB_HOST:DB_NAME:DB_PORT", "DB_NAME must give one TCP port"),
    ],
)
def test_an_error_names_the_fix(option, message):
    with pytest.raises(ValueError, match=message):
        parse_database(option, SEPARATE)


def test_options_that_name_the_same_database_share_its_proxy():
    pytest.importorskip("psycopg")
    with closing(Dependencies(URL | SEPARATE, {}, allows_remote=False)) as dependencies:
        dependencies.add_postgres("URL", ())
        dependencies.add_postgres("DB_HOST:DB_PORT:DB_NAME", ())
        dependencies.add_server("DB_HOST:DB_PORT")
        assert dependencies.names == ["URL"]
