"""AlterUserScramCredentials on the controller."""

from __future__ import annotations

from typing import Any

import pytest

from blumfeld.cluster.controller.error_responses import error_response
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_user_scram_credentials import AlterUserScramCredentialsRequest
from tests.cluster.controller.harness import Controller

NONE, TWICE = ErrorCode.NONE, ErrorCode.DUPLICATE_RESOURCE
SHA_256, SHA_512 = 1, 2


def put(name: str, mechanism: int = SHA_256, iterations: int = 4096, salted: bytes = b"x" * 32) -> Any:
    fields = {"salt": b"salt", "salted_password": salted, "iterations": iterations}
    return AlterUserScramCredentialsRequest.Upsertion(name=name, mechanism=mechanism, **fields)


def drop(name: str, mechanism: int = SHA_256) -> Any:
    return AlterUserScramCredentialsRequest.Deletion(name=name, mechanism=mechanism)


def change(controller: Controller, *changes: Any) -> dict[str, int]:
    deletions = [c for c in changes if isinstance(c, AlterUserScramCredentialsRequest.Deletion)]
    request = AlterUserScramCredentialsRequest(
        deletions=deletions, upsertions=[c for c in changes if c not in deletions]
    )
    return {result.user: result.error_code for result in controller.send(request).results}


def test_user_has_one_credential_per_mechanism() -> None:
    controller = Controller()
    assert change(controller, put("alice"), put("bob", SHA_512)) == {"alice": NONE, "bob": NONE}
    assert change(controller, put("alice", SHA_512)) == {"alice": NONE}
    first = controller.image.security.scram["alice", SHA_256]
    assert first.stored_key != first.server_key
    assert b"x" * 8 not in first.stored_key + first.server_key
    assert change(controller, put("alice", salted=b"y" * 32)) == {"alice": NONE}
    assert controller.image.security.scram["alice", SHA_256].stored_key != first.stored_key
    assert change(controller, drop("alice"), drop("bob", SHA_512)) == {"alice": NONE, "bob": NONE}
    assert set(controller.image.security.scram) == {("alice", SHA_512)}


@pytest.mark.parametrize(
    ("changes", "codes"),
    [
        ([put("a", 3)], {"a": ErrorCode.UNSUPPORTED_SASL_MECHANISM}),
        ([put("a", iterations=4095)], {"a": ErrorCode.UNACCEPTABLE_CREDENTIAL}),
        ([put("a", iterations=16385)], {"a": ErrorCode.UNACCEPTABLE_CREDENTIAL}),
        ([put("")], {"": ErrorCode.UNACCEPTABLE_CREDENTIAL}),
        ([drop("nobody")], {"nobody": ErrorCode.RESOURCE_NOT_FOUND}),
        ([drop("known", SHA_512)], {"known": ErrorCode.RESOURCE_NOT_FOUND}),
        ([put("a"), put("a", SHA_512), put("b")], {"a": TWICE, "b": NONE}),
        ([put("a"), put("a"), put("a")], {"a": TWICE}),
        ([put("a"), put("a"), put("a"), put("b"), put("b"), put("c")], {"a": TWICE, "b": TWICE, "c": NONE}),
        ([drop("known"), put("known")], {"known": TWICE}),
    ],
)
def test_rejected_alterations_change_nothing(changes: list[Any], codes: dict[str, int]) -> None:
    controller = Controller()
    change(controller, put("known"))
    before = set(controller.image.security.scram)
    assert change(controller, *changes) == codes
    done = {(c.name, c.mechanism) for c in changes if codes[c.name] == NONE}
    assert set(controller.image.security.scram) == before | done


def test_an_error_of_the_whole_request_is_reported_once_per_user() -> None:
    request = AlterUserScramCredentialsRequest(deletions=[drop("a")], upsertions=[put("a"), put("b")])
    results = error_response(request, ErrorCode.NOT_CONTROLLER).results
    assert [result.user for result in results] == ["a", "b"]
    assert {result.error_code for result in results} == {ErrorCode.NOT_CONTROLLER}
