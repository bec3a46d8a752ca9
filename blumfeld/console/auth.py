"""Access control for the console: password authentication, session cookies and cross-site request checks.

Invariants:
- GET requests never change anything (see `page.py`), so links from other sites are allowed.
- Scripts, frames and forms of other sites, including other ports of this host, are rejected.
- Without a password, the Host header must be `localhost` or an IP address, which prevents DNS rebinding. With a
  password any host name is allowed, because a page that uses DNS rebinding has no session cookie.
- With a password, `Sec-Fetch-Site: same-origin` replaces the comparison of Origin with Host, which a proxy may have
  rewritten. Without one, that comparison is all that stops DNS rebinding through such a proxy.
"""

from __future__ import annotations

import asyncio
import hmac
from hmac import compare_digest
from typing import TYPE_CHECKING, Final

from blumfeld.web.origin import host_name, is_cross_site, is_rebinding_safe

if TYPE_CHECKING:
    from collections.abc import Mapping

    from blumfeld.env.environment import Env

SESSION_S: Final = 7 * 86_400
FAILED_LOGIN_DELAY_S: Final = 1.0
"""The delay after a wrong password. Login attempts are serialized, so the next attempt waits too."""
MAX_PENDING_LOGINS: Final = 10
"""The maximum number of login attempts that can be queued."""


class TooManyAttempts(Exception):
    """Too many login attempts are in progress."""


class Authenticator:
    """The authentication and cross-site checks of one console.

    `password` is empty if authentication is disabled. `port` is part of the cookie name, so that consoles on the same
    host do not share cookies.
    """

    def __init__(self, env: Env, password: str, port: int) -> None:
        self._clock = env.clock
        self._password = password
        self._key = env.entropy.token(32)
        self._login_lock = asyncio.Lock()
        self._pending_logins = 0
        self.cookie = f"blumfeld-{port}"
        """The name of the session cookie."""

    @property
    def has_password(self) -> bool:
        """Whether users must log in."""
        return bool(self._password)

    def check_origin(self, method: str, headers: Mapping[str, str]) -> str:
        """Check the Host, Origin and Sec-Fetch headers, and return the reason for rejection or an empty string.

        The header names must be lowercase.
        """
        host = headers.get("host", "")
        if not self._is_allowed_host(host):
            return (
                f"The host name {host!r} is not allowed. Open the console as localhost or by IP address, or "
                "start it with a password to allow any host name."
            )
        if self.has_password and headers.get("sec-fetch-site") == "same-origin":
            return ""
        if is_cross_site(method, headers):
            return "Cross-site requests are not allowed. Open the console directly and try again."
        return ""

    def _is_allowed_host(self, host: str) -> bool:
        name = host_name(host)
        return bool(name) if self._password else is_rebinding_safe(name)

    async def check_password(self, password: str) -> bool:
        """Return whether the password is correct.

        Attempts are checked one at a time. Raises `TooManyAttempts` if too many attempts are already waiting.
        """
        if self._pending_logins >= MAX_PENDING_LOGINS:
            raise TooManyAttempts("Too many login attempts are in progress. Try again in a minute.")
        self._pending_logins += 1
        try:
            async with self._login_lock:
                if compare_digest(password.encode(errors="replace"), self._password.encode(errors="replace")):
                    return True
                await asyncio.sleep(FAILED_LOGIN_DELAY_S)
                return False
        finally:
            self._pending_logins -= 1

    def create_session(self) -> str:
        """Create a signed session cookie value for a user who has logged in."""
        expires_at = str(self._clock.time_ms() // 1000 + SESSION_S)
        return f"{expires_at}.{self._sign('session', expires_at)}"

    def is_valid_session(self, cookie: str) -> bool:
        """Return whether the session cookie is genuine and unexpired, or True if the console has no password."""
        if not self._password:
            return True
        expires_at, _, signature = cookie.partition(".")
        is_genuine = compare_digest(signature.encode(errors="replace"), self._sign("session", expires_at).encode())
        return is_genuine and int(expires_at) > self._clock.time_ms() // 1000

    def token(self, cookie: str) -> str:
        """Return the CSRF token for forms that are served to the session with this cookie."""
        return self._sign("form", cookie)

    def is_valid_token(self, token: str, cookie: str) -> bool:
        """Return whether a form's CSRF token belongs to the session with this cookie."""
        return compare_digest(token.encode(errors="replace"), self.token(cookie).encode())

    def _sign(self, purpose: str, text: str) -> str:
        return hmac.digest(self._key, f"{purpose}:{text}".encode(errors="replace"), "sha256").hex()
