"""Handles AlterUserScramCredentials (51), which sets and deletes SCRAM credentials (KIP-554).

Clients send a salted password, and only the keys derived from it are stored.

Invariant: a request may change each user once. If a user appears twice, none of that user's changes are applied.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.cluster.controller.decision import ApiError, ControllerState, Decision
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_user_scram_credentials import (
    AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse,
)
from blumfeld.protocol.messages.metadata_log import RemoveUserScramCredentialRecord
from blumfeld.security.sasl.scram import MAX_ITERATIONS, MIN_ITERATIONS, SCRAM_MECHANISMS, credential

if TYPE_CHECKING:
    from blumfeld.protocol.schema import Record

_MECHANISMS: Final = {mechanism.number: mechanism for mechanism in SCRAM_MECHANISMS.values()}
_Change: TypeAlias = AlterUserScramCredentialsRequest.Deletion | AlterUserScramCredentialsRequest.Upsertion
_DUPLICATE_USER_ERROR: Final = ApiError(
    ErrorCode.DUPLICATE_RESOURCE, "A user credential cannot be altered twice in the same request"
)


def alter_user_scram_credentials(
    state: ControllerState, request: AlterUserScramCredentialsRequest
) -> Decision[AlterUserScramCredentialsResponse]:
    """Delete and upsert the SCRAM credentials in the request."""
    records: dict[str, Record] = {}
    errors: dict[str, ApiError] = {}
    changes: list[_Change] = [*request.deletions, *request.upsertions]
    for change in changes:
        name = change.name
        if name in errors:
            continue
        error = _DUPLICATE_USER_ERROR if name in records else _validate(state, change)
        if error is not None:
            records.pop(name, None)
            errors[name] = error
        elif isinstance(change, AlterUserScramCredentialsRequest.Deletion):
            records[name] = RemoveUserScramCredentialRecord(name=name, mechanism=change.mechanism)
        else:
            mechanism = _MECHANISMS[change.mechanism]
            records[name] = credential(
                mechanism, name, bytes(change.salted_password), bytes(change.salt), change.iterations
            )
    result = AlterUserScramCredentialsResponse.Result
    results = [result(user=name, error_code=ErrorCode.NONE, error_message=None) for name in records]
    results += [result(user=name, error_code=error.code, error_message=error.message) for name, error in errors.items()]
    return Decision(list(records.values()), AlterUserScramCredentialsResponse(results=results))


def _validate(state: ControllerState, change: _Change) -> ApiError | None:
    if not change.name:
        return ApiError(ErrorCode.UNACCEPTABLE_CREDENTIAL, "Username must not be empty")
    if change.mechanism not in _MECHANISMS:
        return ApiError(ErrorCode.UNSUPPORTED_SASL_MECHANISM, "Unknown SCRAM mechanism")
    if isinstance(change, AlterUserScramCredentialsRequest.Deletion):
        if (change.name, change.mechanism) not in state.image.security.scram:
            message = "Attempt to delete a user credential that does not exist"
            return ApiError(ErrorCode.RESOURCE_NOT_FOUND, message)
    elif change.iterations < MIN_ITERATIONS:
        return ApiError(ErrorCode.UNACCEPTABLE_CREDENTIAL, "Too few iterations")
    elif change.iterations > MAX_ITERATIONS:
        return ApiError(ErrorCode.UNACCEPTABLE_CREDENTIAL, "Too many iterations")
    return None
