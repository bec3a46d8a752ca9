"""The Access menu entry, and the notices that its pages show when a security feature is unavailable."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Hashable
from typing import Final, NamedTuple, TypeVar

from starlette.responses import Response

from blumfeld.client.errors import RequestFailed
from blumfeld.console.page import Page
from blumfeld.console.visit import Visit
from blumfeld.protocol.errors import ErrorCode

T = TypeVar("T")

page = Page("Access", "/access", order=50)

REASONS: Final = {
    ErrorCode.SECURITY_DISABLED: (
        "This cluster has no authorizer, so every client is allowed to do everything. Set "
        "authorizer.class.name on all nodes to enable ACLs."
    ),
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED: (
        "The console's user is not authorized to view this page. Add an ACL that grants Describe on the cluster to "
        "the user that the console authenticates as. Quotas need DescribeConfigs instead."
    ),
    ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED: (
        "Delegation tokens are disabled. Set delegation.token.secret.key on all nodes to enable them."
    ),
    ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED: (
        "Delegation tokens require a connection that is authenticated with a password or a certificate. "
        "Pass credentials to the console with --command-config."
    ),
}


class Unavailable(NamedTuple):
    """The reason why a security feature is disabled or not accessible to the console."""

    reason: str


async def load_if_available(visit: Visit, key: Hashable, load: Callable[[], Awaitable[T]]) -> T | Unavailable:
    """Load the data of a security feature, such as ACLs, by calling `load`, and cache the result.

    Return `Unavailable` if the cluster has that feature disabled or denies access to it.
    """
    try:
        return await visit.cached(key, load)
    except RequestFailed as error:
        if error.code not in REASONS:
            raise
        return Unavailable(REASONS[error.code])


@page.get("/access")
async def index(visit: Visit) -> Response:
    """Redirect to the ACL page."""
    return visit.redirect("/access/acls")
