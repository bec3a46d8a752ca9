"""DescribeUserScramCredentials (key 50): list the SCRAM credentials of users (KIP-554)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Int8, Int16, Int32, String


class DescribeUserScramCredentialsRequest(Request["DescribeUserScramCredentialsResponse"], versions="0", flexible="0+"):
    """The users to describe. A null or empty list requests all users."""

    users: Array[User] | None

    class User(Struct):
        name: String


class DescribeUserScramCredentialsResponse(Response, versions="0", flexible="0+"):
    """The SCRAM mechanisms and iteration counts of each user. Salts and keys are never returned."""

    throttle_time_ms: Int32 = 0
    error_code: Int16
    error_message: String | None
    results: Array[Result]

    class Result(Struct):
        user: String
        error_code: Int16
        error_message: String | None
        credential_infos: Array[CredentialInfo]

        class CredentialInfo(Struct):
            mechanism: Int8  # 1 SCRAM-SHA-256, 2 SCRAM-SHA-512
            iterations: Int32
