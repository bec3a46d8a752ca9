"""Tests that a broker responds to a config, ACL or quota change only after it has applied the change."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any
from unittest.mock import patch

import pytest

from blumfeld.broker.api.alter_client_quotas import alter_client_quotas
from blumfeld.broker.api.alter_configs import alter_configs
from blumfeld.broker.api.create_acls import create_acls
from blumfeld.broker.api.delete_acls import delete_acls
from blumfeld.broker.api.incremental_alter_configs import incremental_alter_configs
from blumfeld.broker.api_table import SERVED
from blumfeld.broker.dynamic_config import validation
from blumfeld.broker.metadata.published_image import publish
from blumfeld.cluster.controller.api import acls
from blumfeld.cluster.metadata.delta import MetadataDelta
from blumfeld.cluster.replica.purgatory import Purgatory
from blumfeld.config.replication_targets import TARGET_MIN_ISR
from blumfeld.protocol.keys import ApiKey, request_class
from blumfeld.protocol.messages.alter_client_quotas import AlterClientQuotasRequest
from blumfeld.protocol.messages.alter_configs import AlterConfigsRequest
from blumfeld.protocol.messages.create_acls import CreateAclsRequest
from blumfeld.protocol.messages.delete_acls import DeleteAclsRequest
from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest
from blumfeld.protocol.schema import Request
from tests.broker.api.admin_harness import Admin
from tests.helpers.simulated_broker import build_struct

pytestmark = pytest.mark.usefixtures("virtual_time")

TOPIC, READ, ALLOW = 2, 3, 3
ALICE = {"principal": "User:alice", "host": "*", "operation": READ, "permission_type": ALLOW}
ACL = CreateAclsRequest.Creation(resource_type=TOPIC, resource_name="orders", **ALICE)
ANOTHER = CreateAclsRequest.Creation(resource_type=TOPIC, resource_name="payments", **ALICE)
OF_ALICE = DeleteAclsRequest.Filter(
    resource_type_filter=TOPIC,
    resource_name_filter="orders",
    principal_filter="User:alice",
    host_filter=None,
    operation=READ,
    permission_type=ALLOW,
)


def replaced(value: str) -> AlterConfigsRequest:
    resource = AlterConfigsRequest.Resource
    configs = [resource.Config(name="retention.ms", value=value)]
    return AlterConfigsRequest(resources=[resource(resource_type=TOPIC, resource_name="orders", configs=configs)])


def altered(value: str, name: str = "retention.ms") -> IncrementalAlterConfigsRequest:
    resource = IncrementalAlterConfigsRequest.Resource
    configs = [resource.Config(name=name, config_operation=0, value=value)]
    part = resource(resource_type=TOPIC, resource_name="orders", configs=configs)
    return IncrementalAlterConfigsRequest(resources=[part])


def quota(**rates: float) -> AlterClientQuotasRequest:
    entry = AlterClientQuotasRequest.Entry
    entries = [
        entry(
            entity=[entry.Entity(entity_type="user", entity_name=user)],
            ops=[entry.Op(key="producer_byte_rate", value=rate, remove=False)],
        )
        for user, rate in rates.items()
    ]
    return AlterClientQuotasRequest(entries=entries, validate_only=False)


async def is_done(task: asyncio.Task[Any]) -> bool:
    for _ in range(20):
        await asyncio.sleep(0)
    return task.done()


@pytest.mark.parametrize(
    ("handler", "request_", "refused"),
    [
        (alter_configs, replaced("5"), replaced("-7")),
        (incremental_alter_configs, altered("5"), altered("-7")),
        (alter_client_quotas, quota(alice=1000.0), quota(alice=-1.0)),
        (alter_client_quotas, quota(alice=1000.0, bob=-1.0), None),
        (create_acls, CreateAclsRequest(creations=[ACL]), None),
        (delete_acls, DeleteAclsRequest(filters=[OF_ALICE]), None),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
async def test_response_waits_until_the_broker_has_applied_the_change(
    handler: Callable[..., Any], request_: Request, refused: Request | None
) -> None:
    admin = Admin(has_authorizer=True).with_brokers(1).with_topic("orders", 1)
    if handler is delete_acls:
        await admin.call(create_acls, CreateAclsRequest(creations=[ACL]))

    admin.behind = True  # The controller's response arrives before the metadata.
    task = asyncio.create_task(admin.call(handler, request_))
    assert not await is_done(task)
    admin.catch_up()
    assert await is_done(task)
    assert await is_done(asyncio.create_task(admin.call(handler, request_))), "a no-op change does not wait"
    if refused is not None:
        assert await is_done(asyncio.create_task(admin.call(handler, refused))), "a rejected change does not wait"


@pytest.mark.parametrize(
    ("handler", "request_", "others"),
    [
        (alter_configs, replaced("5"), altered("7", "segment.ms")),
        (incremental_alter_configs, altered("5"), altered("7", "segment.ms")),
        (alter_client_quotas, quota(alice=1000.0), quota(bob=1000.0)),
        (alter_client_quotas, quota(alice=1000.0, bob=1000.0), quota(bob=1000.0)),
        (create_acls, CreateAclsRequest(creations=[ACL]), CreateAclsRequest(creations=[ANOTHER])),
        (delete_acls, DeleteAclsRequest(filters=[OF_ALICE]), CreateAclsRequest(creations=[ANOTHER])),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
async def test_unrelated_concurrent_change_does_not_release_the_response(
    handler: Callable[..., Any], request_: Request, others: Request
) -> None:
    admin = Admin(has_authorizer=True).with_brokers(1).with_topic("orders", 1)
    if handler is delete_acls:
        await admin.call(create_acls, CreateAclsRequest(creations=[ACL]))
    admin.behind = True
    admin.controller.send(others, None)
    after_theirs = admin.controller.image
    task = asyncio.create_task(admin.call(handler, request_))
    assert not await is_done(task)
    publish(admin.broker, after_theirs)
    assert not await is_done(task)
    admin.catch_up()
    assert await is_done(task)


@pytest.mark.parametrize(
    ("handler", "comparison", "request_"),
    [
        (create_acls, "create_acls.any_missing", CreateAclsRequest(creations=[ANOTHER])),
        (delete_acls, "delete_acls.all_deleted", DeleteAclsRequest(filters=[OF_ALICE])),
    ],
    ids=["create", "delete"],
)
async def test_acls_are_compared_again_only_after_an_acl_change(
    handler: Callable[..., Any], comparison: str, request_: Request, monkeypatch: pytest.MonkeyPatch
) -> None:
    admin = Admin(has_authorizer=True).with_brokers(1)
    await admin.call(create_acls, CreateAclsRequest(creations=[ACL]))
    looked_at = []
    compare = getattr(acls, comparison.partition(".")[2])
    monkeypatch.setattr(f"blumfeld.broker.api.{comparison}", lambda *them: (looked_at.append(them), compare(*them))[1])
    admin.behind = True
    task = asyncio.create_task(admin.call(handler, request_))
    for producer_id in (1000, 2000, 3000):
        assert not await is_done(task)
        publish(admin.broker, admin.broker.image._replace(next_producer_id=producer_id))
    assert len(looked_at) == 1
    admin.catch_up()
    assert await is_done(task)


async def test_alter_configs_does_not_wait_for_a_hidden_config_to_change(monkeypatch: pytest.MonkeyPatch) -> None:
    admin, awaited = Admin().with_brokers(1).with_topic("orders", 1, 1, configs={TARGET_MIN_ISR: "2"}), []

    async def wait_for_changes(broker, before, parts) -> None:
        awaited.extend(parts(broker.image))

    monkeypatch.setattr(validation, "wait_for_changes", wait_for_changes)
    await admin.call(alter_configs, replaced("5"))
    assert awaited == ["5"]


def resources(names: str, *keys: str) -> dict[str, Any]:
    configs = [{"name": key, "value": "5"} for key in keys]
    return {"resources": [{"resource_type": TOPIC, "resource_name": name, "configs": configs} for name in names]}


SHOP = [{"entity_type": kind, "entity_name": "shop"} for kind in ("user", "client-id")]
RATES = [{"key": key, "value": 1000.0} for key in ("producer_byte_rate", "consumer_byte_rate")]
ALL_OF_ALICE = {
    "resource_type_filter": TOPIC,
    "resource_name_filter": None,
    "principal_filter": "User:alice",
    "host_filter": None,
    "operation": READ,
    "permission_type": ALLOW,
}
CREDENTIAL = {"mechanism": 1, "iterations": 4096, "salt": b"salt", "salted_password": b"password"}
SEVERAL_CHANGES = [
    (ApiKey.ALTER_CONFIGS, resources("ab", "retention.ms", "segment.ms")),
    (ApiKey.INCREMENTAL_ALTER_CONFIGS, resources("ab", "retention.ms", "segment.ms")),
    (ApiKey.ALTER_CLIENT_QUOTAS, {"entries": [{"entity": entity, "ops": RATES} for entity in (SHOP[:1], SHOP)]}),
    (ApiKey.CREATE_ACLS, {"creations": [ALICE | {"resource_type": TOPIC, "resource_name": name} for name in "ab"]}),
    (ApiKey.DELETE_ACLS, {"filters": [ALL_OF_ALICE | {"resource_name_filter": "missing"}, ALL_OF_ALICE]}),
    (ApiKey.ALTER_USER_SCRAM_CREDENTIALS, {"upsertions": [CREDENTIAL | {"name": name} for name in "cd"]}),
    (ApiKey.ALTER_USER_SCRAM_CREDENTIALS, {"deletions": [{"name": name, "mechanism": 1} for name in "ab"]}),
    (ApiKey.CREATE_PARTITIONS, {"topics": [{"name": name, "count": 3, "assignments": None} for name in "ab"]}),
    (ApiKey.DELETE_TOPICS, {"topics": [{"name": name} for name in "ab"]}),
]


def request_of(key: ApiKey, fields: dict[str, Any]) -> Request:
    return build_struct(request_class(key), fields, request_class(key).VERSIONS.high)


@pytest.mark.parametrize(("key", "fields"), SEVERAL_CHANGES, ids=[key.name for key, _ in SEVERAL_CHANGES])
async def test_response_waits_for_the_last_of_its_metadata_records(key, fields) -> None:
    admin = Admin(has_authorizer=True).with_brokers(1).with_topic("a", 1).with_topic("b", 1)
    admin.broker.purgatory = Purgatory(admin.clock)
    admin.controller.send(CreateAclsRequest(creations=[ACL, ANOTHER]))
    users = [CREDENTIAL | {"name": name} for name in "ab"]
    admin.controller.send(request_of(ApiKey.ALTER_USER_SCRAM_CREDENTIALS, {"upsertions": users}))
    admin.catch_up()
    admin.behind = True
    with patch.object(admin.controller, "append", wraps=admin.controller.append) as append:
        task = asyncio.create_task(admin.call(SERVED[key].load(), request_of(key, fields)))
        assert not await is_done(task)
    [records] = append.call_args.args
    for record in records:
        assert not await is_done(task)
        image = admin.broker.image
        publish(admin.broker, MetadataDelta(image).replay_all([record]).apply(image.offset + 1, image.epoch))
    assert await is_done(task)
