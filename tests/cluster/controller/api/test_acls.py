"""CreateAcls and DeleteAcls on the controller."""

from __future__ import annotations

from typing import Any

import pytest

from blumfeld.cluster.controller.api.acls import all_deleted, any_missing
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_acls import CreateAclsRequest
from blumfeld.protocol.messages.delete_acls import DeleteAclsRequest
from blumfeld.security.acls import Operation, PatternType, Permission, ResourceType
from tests.cluster.controller.harness import Controller

NONE, INVALID = ErrorCode.NONE, ErrorCode.INVALID_REQUEST
TOPIC = ResourceType.TOPIC


def acl(principal: str = "User:alice", name: str = "orders", **changes: Any) -> CreateAclsRequest.Creation:
    fields: dict[str, Any] = {
        "resource_type": TOPIC,
        "resource_name": name,
        "resource_pattern_type": PatternType.LITERAL,
        "principal": principal,
        "host": "*",
        "operation": Operation.READ,
        "permission_type": Permission.ALLOW,
    }
    return CreateAclsRequest.Creation(**{**fields, **changes})


def wanted(**changes: Any) -> DeleteAclsRequest.Filter:
    fields: dict[str, Any] = {
        "resource_type_filter": ResourceType.ANY,
        "resource_name_filter": None,
        "pattern_type_filter": PatternType.ANY,
        "principal_filter": None,
        "host_filter": None,
        "operation": Operation.ANY,
        "permission_type": Permission.ANY,
    }
    return DeleteAclsRequest.Filter(**{**fields, **changes})


def controller_with(*acls: CreateAclsRequest.Creation, has_authorizer: bool = True) -> Controller:
    controller = Controller(has_authorizer=has_authorizer)
    if acls:
        assert set(create(controller, *acls)) == {NONE}
    return controller


def create(controller: Controller, *acls: CreateAclsRequest.Creation) -> list[int]:
    return [result.error_code for result in controller.send(CreateAclsRequest(creations=list(acls))).results]


def names(controller: Controller) -> set[tuple[str, str]]:
    return {(a.principal, a.resource_name) for a in controller.image.security.acls.values()}


def test_cidr_host_must_be_valid_and_needs_metadata_version_4_4_iv1() -> None:
    older, newer = (Controller(has_authorizer=True, levels={"metadata.version": level}) for level in (31, 32))
    assert create(older, acl(host="10.0.0.0/8")) == [ErrorCode.UNSUPPORTED_VERSION]
    assert create(newer, acl(host="10.0.0.1/8"), acl(host="fd00::/8")) == [NONE, NONE]
    for host in ("", "/", "10.0.0.0/", "10.0.0.0/33", "10.0/8", "10.0.0.256/8", "::/129", "::ffff:10.0.0.0/104", "a/8"):
        assert create(newer, acl(host=host)) == [INVALID], host


def test_existing_acl_is_not_created_again() -> None:
    controller = controller_with(acl(), acl(), acl("User:bob"))
    assert len(controller.written) == 2
    assert create(controller, acl(), acl(host="10.0.0.1")) == [NONE, NONE]
    assert [record.host for record in controller.written] == ["10.0.0.1"]  # type: ignore[attr-defined]
    assert len(controller.image.security.acls) == 3


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({"resource_type": ResourceType.ANY}, "Invalid resource type ANY"),
        ({"resource_type": 99}, "Invalid resource type 99"),
        ({"resource_pattern_type": PatternType.MATCH}, "Invalid pattern type MATCH"),
        ({"operation": Operation.ANY}, "Invalid operation ANY"),
        ({"permission_type": 0}, "Invalid permission type UNKNOWN"),
        ({"resource_type": ResourceType.CLUSTER}, "The only valid name for the CLUSTER resource is kafka-cluster"),
        ({"name": ""}, "Invalid empty resource name"),
        ({"principal": "alice"}, "Invalid principal 'alice'"),
    ],
)
def test_invalid_acl_does_not_affect_other_creations(changes: dict[str, Any], said: str) -> None:
    controller = controller_with()
    response = controller.send(CreateAclsRequest(creations=[acl(**changes), acl("User:bob")]))
    assert [result.error_code for result in response.results] == [INVALID, NONE]
    assert said in response.results[0].error_message
    assert names(controller) == {("User:bob", "orders")}


@pytest.mark.parametrize(
    ("changes", "gone"),
    [
        ({}, {"orders", "order", "*", "pay"}),
        ({"resource_name_filter": "orders"}, {"orders"}),
        ({"resource_name_filter": "orders", "pattern_type_filter": PatternType.PREFIXED}, set()),
        ({"resource_name_filter": "orders", "pattern_type_filter": PatternType.MATCH}, {"orders", "order", "*"}),
        ({"pattern_type_filter": PatternType.PREFIXED}, {"order"}),
        ({"principal_filter": "User:bob"}, {"pay"}),
        ({"operation": Operation.WRITE}, set()),
        ({"permission_type": Permission.DENY}, {"pay"}),
        ({"host_filter": "10.0.0.1"}, set()),
    ],
)
def test_matching_acls_are_deleted_and_returned(changes: dict[str, Any], gone: set[str]) -> None:
    prefixed = acl(name="order", resource_pattern_type=PatternType.PREFIXED)
    denied = acl("User:bob", "pay", permission_type=Permission.DENY)
    controller = controller_with(acl(), prefixed, acl(name="*"), denied)
    before = {name for _, name in names(controller)}
    [result] = controller.send(DeleteAclsRequest(filters=[wanted(**changes)])).filter_results
    assert (result.error_code, {a.resource_name for a in result.matching_acls}) == (NONE, gone)
    assert {name for _, name in names(controller)} == before - gone


def test_overlapping_and_invalid_filters_are_handled_separately() -> None:
    controller = controller_with(acl())
    response = controller.send(DeleteAclsRequest(filters=[wanted(), wanted(operation=0), wanted()]))
    assert [(r.error_code, len(r.matching_acls)) for r in response.filter_results] == [
        (NONE, 1),
        (INVALID, 0),
        (NONE, 1),
    ]
    assert len(controller.written) == 1


def test_acl_changes_fail_without_an_authorizer() -> None:
    controller = controller_with(has_authorizer=False)
    assert create(controller, acl(), acl("User:bob")) == [ErrorCode.SECURITY_DISABLED] * 2
    [result] = controller.send(DeleteAclsRequest(filters=[wanted()])).filter_results
    assert result.error_code == ErrorCode.SECURITY_DISABLED


def test_every_filter_deletes_its_own_acls() -> None:
    controller = controller_with(acl(name="a"), acl(name="b"), acl(name="c"))
    controller.send(DeleteAclsRequest(filters=[wanted(resource_name_filter=name) for name in "ac"]))
    assert names(controller) == {("User:alice", "b")}


def test_only_the_missing_acls_of_several_principals_are_created() -> None:
    existing = [acl(), acl("User:bob")]
    controller, requested = controller_with(*existing), [*existing, acl("User:carol")]
    assert not any_missing(controller.image.security.acls, existing)
    assert any_missing(controller.image.security.acls, requested)
    create(controller, *requested)
    assert [record.principal for record in controller.written] == ["User:carol"]


def test_a_deletion_is_complete_only_when_none_of_its_acls_remains() -> None:
    controller = controller_with(acl(), acl("User:bob"))
    before = controller.image.security.acls
    [result] = controller.send(DeleteAclsRequest(filters=[wanted()])).filter_results
    assert all_deleted(controller.image.security.acls, result.matching_acls)
    for acl_id, remaining in before.items():
        assert not all_deleted({acl_id: remaining}, result.matching_acls), remaining.principal


def test_a_missing_authorizer_is_reported_for_every_item() -> None:
    controller, disabled = controller_with(has_authorizer=False), [ErrorCode.SECURITY_DISABLED] * 2
    assert create(controller, acl(), acl("User:bob")) == disabled
    response = controller.send(DeleteAclsRequest(filters=[wanted(), wanted(host_filter="*")]))
    assert [result.error_code for result in response.filter_results] == disabled


@pytest.mark.parametrize("field", ["resource_type_filter", "pattern_type_filter", "operation", "permission_type"])
def test_every_code_of_a_filter_is_validated(field: str) -> None:
    [result] = controller_with(acl()).send(DeleteAclsRequest(filters=[wanted(**{field: 0})])).filter_results
    assert result.error_code == INVALID
