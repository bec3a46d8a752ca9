"""DescribeUserScramCredentials, version 0: list users' SCRAM mechanisms and iteration counts (KIP-554)."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_user_scram_credentials import (
    DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Context, NodeContext

_Result = DescribeUserScramCredentialsResponse.Result


def describe_user_scram_credentials(
    node: NodeContext, context: Context, request: DescribeUserScramCredentialsRequest
) -> DescribeUserScramCredentialsResponse:
    """Return the SCRAM mechanisms and iteration counts of the requested users.

    An empty user list selects all users.
    """
    known: dict[str, list[_Result.CredentialInfo]] = {}
    for (name, mechanism), credential in sorted(node.image.security.scram.items()):
        info = _Result.CredentialInfo(mechanism=mechanism, iterations=credential.iterations)
        known.setdefault(name, []).append(info)
    requested = Counter(user.name for user in request.users or ()) or Counter(list(known))
    results = [_result(name, times, known.get(name, [])) for name, times in requested.items()]
    return DescribeUserScramCredentialsResponse(error_code=ErrorCode.NONE, error_message="", results=results)


def _result(name: str, times: int, infos: list[_Result.CredentialInfo]) -> _Result:
    code, message = ErrorCode.NONE, None
    if times > 1:
        code = ErrorCode.DUPLICATE_RESOURCE
        message = f"Cannot describe SCRAM credentials for the same user twice in a single request: {name}"
    elif not infos:
        code = ErrorCode.RESOURCE_NOT_FOUND
        message = f"Attempt to describe a user credential that does not exist: {name}"
    return _Result(user=name, error_code=code, error_message=message, credential_infos=[] if code else infos)
