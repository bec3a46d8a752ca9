"""Tests admin requests that a controller listener handles directly (KIP-919)."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from blumfeld.broker.dynamic_config.controller_loggers import with_log_levels
from blumfeld.cluster.metadata.configs import ConfigResourceType
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_configs import DescribeConfigsRequest
from blumfeld.protocol.messages.describe_delegation_token import DescribeDelegationTokenRequest
from blumfeld.protocol.messages.describe_user_scram_credentials import DescribeUserScramCredentialsRequest
from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest as Alter
from blumfeld.security.authorizer import Authorizer
from blumfeld.security.principal import ANONYMOUS, Principal
from tests.helpers.raw import Raw
from tests.launch.trio import HOST, NODES, Trio

LOGGER = ConfigResourceType.BROKER_LOGGER


def set_level(raw, node, level):
    config = Alter.Resource.Config(name="blumfeld.broker", config_operation=0, value=level)
    resource = Alter.Resource(resource_type=LOGGER, resource_name=str(node), configs=[config])
    return raw.ask(Alter(resources=[resource], validate_only=False), 1).responses[0].error_code


@pytest.mark.slow
def test_every_controller_describes_credentials_and_changes_its_log_levels(tmp_path):
    with Trio(tmp_path, ("PLAINTEXT", "CONTROLLER"), {}) as trio:
        trio.format("--add-scram", "SCRAM-SHA-256=[name=alice,password=secret]")
        trio.start()
        trio.wait_ready()
        for node in NODES:
            with Raw(f"{HOST}:{trio.ports[node, 'CONTROLLER']}", 60) as raw:
                users = raw.ask(DescribeUserScramCredentialsRequest(users=None), 0).results
                assert [user.user for user in users] == ["alice"]
                tokens = raw.ask(DescribeDelegationTokenRequest(owners=None), 3)
                assert tokens.error_code == ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED
                assert set_level(raw, node, "ERROR") == ErrorCode.NONE
                assert set_level(raw, node, "LOUD") == ErrorCode.INVALID_CONFIG
                assert set_level(raw, node + 10, "ERROR") == ErrorCode.INVALID_REQUEST
                resource = DescribeConfigsRequest.Resource(
                    resource_type=LOGGER, resource_name=str(node), configuration_keys=None
                )
                levels = raw.ask(DescribeConfigsRequest(resources=[resource]), 4).results[0].configs
                assert {entry.name: entry.value for entry in levels}["blumfeld.broker"] == "ERROR"


async def test_changing_a_log_level_needs_cluster_action():
    admin = Principal("User", "admin")
    handle = with_log_levels(None, Authorizer([str(admin)], allow_if_no_acl=False, log_denial=print))
    node = SimpleNamespace(context=SimpleNamespace(node_id=1))
    config = Alter.Resource.Config(name="root", config_operation=0, value="ERROR")
    resource = Alter.Resource(resource_type=LOGGER, resource_name="1", configs=[config])
    for principal, expected in ((ANONYMOUS, ErrorCode.CLUSTER_AUTHORIZATION_FAILED), (admin, ErrorCode.NONE)):
        context = SimpleNamespace(principal=principal, client_host=HOST)
        response = await handle(node, context, Alter(resources=[resource], validate_only=True))
        assert response.responses[0].error_code == expected
