"""Tests for the authorizer properties."""

from __future__ import annotations

import pytest

from blumfeld.config.authorization import STANDARD, Authorization, authorization
from blumfeld.config.kafka_config import Config, load
from blumfeld.config.unsupported import check_supported, config_warnings
from blumfeld.config.values import ConfigError

LISTENERS = ["listeners=PLAINTEXT://:0,CONTROLLER://:0", "controller.listener.names=CONTROLLER"]


def config(*settings: str, authorizer: str = STANDARD) -> Config:
    return load(settings=[f"authorizer.class.name={authorizer}", *LISTENERS, *settings])


def test_super_users_and_allow_everyone_are_parsed() -> None:
    assert authorization(load()) is None
    assert authorization(config(authorizer="")) is None
    assert authorization(config()) == Authorization(frozenset(), allow_everyone=False)
    found = authorization(config("super.users=User:admin; User:CN=a,OU=b ;", "allow.everyone.if.no.acl.found=TRUE"))
    assert found == Authorization(frozenset({"User:admin", "User:CN=a,OU=b"}), allow_everyone=True)


@pytest.mark.parametrize(
    ("given", "error"),
    [
        (config(authorizer="org.example.Guard"), r"org.example.Guard.*StandardAuthorizer, which is the only"),
        (config("super.users=admin"), r"super.users.*User:name, separated by semicolons"),
        (config("controller.quorum.voters=1@a:1,2@b:1"), r"super.users.*listener CONTROLLER.*Add User:ANONYMOUS"),
    ],
)
def test_invalid_authorizer_config_is_rejected_with_a_fix(given: Config, error: str) -> None:
    with pytest.raises(ConfigError, match=error):
        check_supported(given)


def test_quorum_is_rejected_if_controllers_are_not_authorized() -> None:
    with pytest.raises(ConfigError, match="until they have formed a quorum"):
        check_supported(config(), alone=False)
    for cure in ("super.users=User:ANONYMOUS", "allow.everyone.if.no.acl.found=true"):
        check_supported(config(cure), alone=False)
    check_supported(config())


def test_questionable_authorizer_config_causes_warnings() -> None:
    everybody = "allow.everyone.if.no.acl.found=true"
    assert not [*config_warnings(config()), *config("super.users=User:a").warnings]
    assert "enforced as by" in next(
        config_warnings(config(everybody, authorizer="kafka.security.authorizer.AclAuthorizer"))
    )
    assert "a single principal" in next(config_warnings(config("super.users=User:a,User:b")))
    assert "no effect without authorizer.class.name" in next(config_warnings(load(settings=["super.users=User:a"])))
