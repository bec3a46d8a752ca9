"""An OAuth token issuer for local clusters, used by `up --oauth` and `blumfeld token`.

The private key and the client secret are saved with the cluster's data. Brokers read the public key from a file.
Clients get tokens from a loopback HTTP endpoint with the client credentials grant (RFC 6749), and a client that knows
the secret can use any client ID. The endpoint rejects browser requests and requests with a non-local Host header.
"""

from __future__ import annotations

import json
import secrets
from base64 import b64decode
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from hmac import compare_digest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socket import create_connection
from threading import Thread
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import parse_qs

from blumfeld.env.debuggers import hide_from_debuggers
from blumfeld.env.platform import system
from blumfeld.env.port_overlap import check_no_overlap
from blumfeld.env.unpatched import wall_time
from blumfeld.node.errors import StartError
from blumfeld.security.sasl.jaas import format_login_module

if TYPE_CHECKING:
    from blumfeld.node.cluster_security import ClusterSecurity

ISSUER: Final = "blumfeld"
AUDIENCE: Final = "kafka"
ALGORITHM: Final = "ES256"
KEY_FILE, SECRET_FILE, PUBLIC_FILE = "issuer-key.pem", "issuer-secret", "keys.json"
PORT_FILE: Final = "issuer-port"
LIFETIME_S: Final = 3_600
MAX_FORM_BYTES: Final = 64 << 10
SOCKET_TIMEOUT_S: Final = 5.0
SHUTDOWN_POLL_S: Final = 3_600.0
"""The HTTP server's shutdown poll interval. It is long because shutdown wakes the server with a connection."""
_HOSTS: Final = ("127.0.0.1", "localhost")
_CLASS: Final = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLogin"
_HANDLER: Final = "callback.handler.class"

_PYTHON: Final = '''
import json
import time
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener

from kafka.net.sasl.oauth import AbstractTokenProvider


class Tokens(AbstractTokenProvider):
    """Fetches tokens from the cluster's built-in issuer."""

    token_and_expiry = ("", 0.0)

    def token(self):
        if time.time() > self.token_and_expiry[1]:
            form = {"grant_type": "client_credentials", "client_id": CLIENT, "client_secret": "SECRET"}
            direct = build_opener(ProxyHandler({}))  # a proxy would see the secret
            with direct.open("URL", urlencode(form).encode(), timeout=10) as response:
                body = json.load(response)
            self.token_and_expiry = body["access_token"], time.time() + 0.8 * body["expires_in"]
        return self.token_and_expiry[0]

'''


def sign(
    key: str, name: str, *, lifetime_s: float = LIFETIME_S, scopes: Sequence[str] = (), now_s: float | None = None
) -> str:
    """Return a JWT for the subject `name`, signed with the PEM private key `key` at `now_s` or the real time."""
    import jwt

    now = wall_time() if now_s is None else now_s
    claims: dict[str, Any] = {"iss": ISSUER, "aud": AUDIENCE, "sub": name, "iat": int(now), "exp": now + lifetime_s}
    if scopes:
        claims["scope"] = list(scopes)
    token: str = jwt.encode(claims, key, ALGORITHM, headers={"kid": ISSUER})
    return token


class Issuer:
    """A local OAuth token issuer for one cluster. It serves HTTP while used as a context manager.

    `client` is the client ID in the client configuration files. The constructor raises StartError if PyJWT is not
    installed, and OSError if no port can be bound.

    Attributes:
        get_time_s: A function that returns the brokers' Unix time.
    """

    def __init__(self, security: ClusterSecurity, client: str = "alice") -> None:
        try:
            key, public = _keys(security.read_saved(KEY_FILE))
        except ImportError as error:
            raise StartError("--oauth requires PyJWT. Install it with: pip install 'pyjwt[crypto]>=2.7'") from error
        secret = (security.read_saved(SECRET_FILE) or secrets.token_urlsafe(24)).strip()
        self.client = client
        self.get_time_s: Callable[[], float] = wall_time
        self._key = key
        self._open = partial(_Server, self.token, secret, public)
        self._server = self._open(int(security.read_saved(PORT_FILE) or 0))
        self._is_closed = False
        self.url = f"http://127.0.0.1:{self._server.server_port}/token"
        security.files |= {
            KEY_FILE: key,
            SECRET_FILE: secret,
            PUBLIC_FILE: public,
            PORT_FILE: str(self._server.server_port),
        }
        security.mechanisms.append("OAUTHBEARER")
        security.nodes |= {
            "sasl.oauthbearer.jwks.endpoint.url": f"file://{security.path(PUBLIC_FILE).replace('%', '%25')}",
            "sasl.oauthbearer.expected.audience": AUDIENCE,
            "sasl.oauthbearer.expected.issuer": ISSUER,
        }
        if security.mechanisms[0] == "OAUTHBEARER":
            self._configure_clients(security, client, secret)

    def token(self, name: str, scopes: Sequence[str] = (), lifetime_s: float = LIFETIME_S) -> str:
        """Return a token that is valid by the brokers' clock, and by the real one, which clients check."""
        now_s = max(self.get_time_s(), wall_time())
        return sign(self._key, name, lifetime_s=lifetime_s, scopes=scopes, now_s=now_s)

    def _configure_clients(self, security: ClusterSecurity, client: str, secret: str) -> None:
        endpoint = {"sasl.oauthbearer.token.endpoint.url": self.url}
        module = format_login_module(f"{_CLASS}Module", [("clientId", client), ("clientSecret", secret)])
        security.java |= {
            "# any clientId is accepted; Java needs -Dorg.apache.kafka.sasl.oauthbearer.allowed.urls": self.url,
            **endpoint,
            f"sasl.login.{_HANDLER}": f"{_CLASS}CallbackHandler",
            "sasl.jaas.config": module,
        }
        security.librdkafka |= {
            "sasl.oauthbearer.method": "oidc",
            **endpoint,
            "sasl.oauthbearer.client.id": client,
            "sasl.oauthbearer.client.secret": secret,
        }
        security.python["sasl_oauth_token_provider"] = "Tokens()"  # noqa: S105
        security.python_code += (
            _PYTHON.replace("CLIENT", repr(client)).replace("SECRET", secret).replace("URL", self.url)
        )

    def __enter__(self) -> Issuer:
        if self._is_closed:
            self._server, self._is_closed = self._open(self._server.server_port), False
        thread = Thread(target=self._server.serve_forever, args=(SHUTDOWN_POLL_S,), name="issuer", daemon=True)
        hide_from_debuggers(thread)
        thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        shutdown_thread = Thread(target=self._server.shutdown, daemon=True)
        shutdown_thread.start()
        while shutdown_thread.is_alive():
            with suppress(OSError):  # a connection wakes the server so that it notices the shutdown
                create_connection((_HOSTS[0], self._server.server_port), SOCKET_TIMEOUT_S).close()
            shutdown_thread.join(0.02)
        self._server.server_close()
        self._is_closed = True


def _keys(saved_key: str | None) -> tuple[str, str]:
    """Load or generate the signing key, and return a pair: the PEM private key and the public key as a JWKS."""
    import jwt
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.hazmat.primitives.serialization import (
        Encoding,
        NoEncryption,
        PrivateFormat,
        load_pem_private_key,
    )

    key = load_pem_private_key(saved_key.encode(), None) if saved_key else ec.generate_private_key(ec.SECP256R1())
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    text = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    public = jwt.get_algorithm_by_name(ALGORITHM).to_jwk(key.public_key(), as_dict=True)
    return text, json.dumps({"keys": [{**public, "kid": ISSUER, "use": "sig", "alg": ALGORITHM}]})


class _Server(ThreadingHTTPServer):
    daemon_threads = True

    def __init__(self, issue: Callable[[str, Sequence[str]], str], secret: str, public: str, port: int) -> None:
        self.issue, self.secret, self.public = issue, secret, public
        try:
            check_no_overlap(_HOSTS[0], port)
            super().__init__((_HOSTS[0], port), _Handler)
        except OSError:  # the saved port is in use
            super().__init__((_HOSTS[0], 0), _Handler)

    def server_bind(self) -> None:
        """Bind the socket without the base class's reverse DNS lookup, which can take 30 s on macOS."""
        system.allow_rebinding(self.socket)
        self.socket.bind(self.server_address)
        self.server_name, self.server_port = self.server_address = self.socket.getsockname()


class _OAuthError(Exception):
    def __init__(self, status: int, error: str, description: str) -> None:
        super().__init__(description)
        self.status = status
        self.error = error


class _Handler(BaseHTTPRequestHandler):
    timeout = SOCKET_TIMEOUT_S
    server: _Server

    def do_GET(self) -> None:
        """Serve the public key set (JWKS) at `/keys`."""
        if self.path != "/keys" or not self._is_local_request():
            self._send_json(404, {"error": "not_found"})
        else:
            self._send_json(200, json.loads(self.server.public))

    def do_POST(self) -> None:
        """Issue a token for a client credentials request."""
        try:
            if not self._is_local_request():
                raise _OAuthError(403, "access_denied", "Browser requests and non-local Host headers are not allowed")
            form = self._form()
            name = self._authenticate(form)
            if form.get("grant_type") != "client_credentials":
                raise _OAuthError(400, "unsupported_grant_type", "Only the client_credentials grant type is supported")
        except _OAuthError as oauth_error:
            self._send_json(oauth_error.status, {"error": oauth_error.error, "error_description": str(oauth_error)})
            return
        token = self.server.issue(name, form.get("scope", "").split())
        self._send_json(200, {"access_token": token, "token_type": "Bearer", "expires_in": LIFETIME_S})

    def _is_local_request(self) -> bool:
        host = self.headers.get("Host", "").rpartition(":")[0]
        return host in _HOSTS and not any(name in self.headers for name in ("Origin", "Sec-Fetch-Site"))

    def _form(self) -> dict[str, str]:
        size = self.headers.get("Content-Length", "")
        if not size.isdecimal() or int(size) > MAX_FORM_BYTES:
            raise _OAuthError(400, "invalid_request", "The request body is missing or too large")
        return {name: values[-1] for name, values in parse_qs(self.rfile.read(int(size)).decode("latin-1")).items()}

    def _authenticate(self, form: dict[str, str]) -> str:
        """Authenticate the request and return its client ID. Any ID is accepted with the correct secret."""
        name, secret = form.get("client_id", ""), form.get("client_secret", "")
        scheme, _, given = self.headers.get("Authorization", "").partition(" ")
        if scheme.lower() == "basic":
            with suppress(ValueError):
                name, _, secret = b64decode(given).decode().partition(":")
        if not name or not compare_digest(secret.encode(), self.server.secret.encode()):
            raise _OAuthError(401, "invalid_client", "The client ID is missing or the client secret is wrong")
        return name

    def _send_json(self, status: int, payload: dict[str, Any]) -> None:
        body = json.dumps(payload).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any) -> None:
        """Suppress request logging, because a request line could contain a secret."""
