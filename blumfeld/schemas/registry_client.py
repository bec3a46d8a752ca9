"""A blocking HTTP client for any schema registry with Confluent's REST API.

Invariants:
- Credentials are sent only to the configured URLs, and never appear in `url` or in an error message. A redirect to
  another scheme, host or port is not followed.
- A request to one URL ends within the timeout, however slowly the response arrives. The response size is limited.
- A loopback address is never reached through a proxy.
- The client has no mutable state, so threads can share it.
"""

from __future__ import annotations

import json
import re
import socket
import ssl
import threading
from base64 import b64encode
from collections.abc import Mapping, Sequence
from contextlib import suppress
from copy import copy
from http import HTTPStatus
from ipaddress import ip_address
from typing import Any, Final, NamedTuple
from urllib.parse import SplitResult, quote, unquote, urlencode, urljoin, urlsplit
from urllib.request import getproxies, proxy_bypass

from blumfeld.env.printable import printable
from blumfeld.env.unpatched import http_client, real_time
from blumfeld.schemas.limits import MAX_REFERENCE_DEPTH, MAX_REFERENCES, MAX_TOTAL_CHARS

TIMEOUT_S: Final = 10.0
MAX_RESPONSE_BYTES: Final = 16 << 20
MAX_REDIRECTS: Final = 3
_MEDIA_TYPE: Final = "application/vnd.schemaregistry.v1+json"
_REDIRECTS: Final = (301, 302, 307, 308)
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}


class RegistryError(ValueError):
    """A request to the schema registry failed.

    `status` is the HTTP status, or 0 if there was no usable response. `code` is the `error_code` in the response body.
    """

    def __init__(self, message: str, status: int = 0, code: int = 0) -> None:
        super().__init__(message)
        self.status = status
        self.code = code

    @property
    def is_not_found(self) -> bool:
        """Whether the registry reported that a subject, version or schema does not exist.

        This is false for an HTTP 404 response that a wrong URL caused.
        """
        return self.code // 100 == HTTPStatus.NOT_FOUND


class RegisteredSchema(NamedTuple):
    """A schema as the registry returns it. Fields that the response lacks are empty or 0."""

    text: str
    schema_type: str = "AVRO"
    references: Sequence[Mapping[str, Any]] = ()
    id: int = 0
    guid: str = ""
    subject: str = ""
    version: int = 0


class _Server(NamedTuple):
    url: str
    authorization: str


class RegistryClient:
    """A client of one schema registry. Its methods raise `RegistryError`.

    Args:
        url: The registry's URL, or several separated by commas, which are tried in order. It may contain credentials.
        user_info: `USER:PASSWORD` for basic authentication, used if the URL has no credentials.
        ca_file: A PEM file with the certificates to trust instead of the system's.
        cert_file: A PEM file with a client certificate and its unencrypted key.
        timeout_s: The time limit of one request.

    Raises:
        ValueError: The URL or a TLS file is invalid.
    """

    def __init__(
        self,
        url: str,
        *,
        user_info: str | None = None,
        ca_file: str | None = None,
        cert_file: str | None = None,
        timeout_s: float = TIMEOUT_S,
    ) -> None:
        self._servers = _parse_servers(url, user_info)
        self._timeout_s = timeout_s
        self.url = ",".join(server.url for server in self._servers)
        """The URL without credentials."""
        self.ca_file = ca_file
        self.cert_file = cert_file
        self.has_credentials = bool(cert_file) or any(server.authorization for server in self._servers)
        uses_tls = [server.url.startswith("https:") for server in self._servers]
        if (ca_file or cert_file) and not all(uses_tls):
            raise ValueError(f"TLS files are configured for the schema registry, but {self.url} does not use https.")
        self._tls = _tls_context(ca_file, cert_file) if any(uses_tls) else None

    def with_timeout(self, timeout_s: float) -> RegistryClient:
        """Return a client of the same registry with another time limit for each request."""
        client = copy(self)
        client._timeout_s = timeout_s
        return client

    def subjects(self, *, deleted: bool = False) -> list[str]:
        """Return the names of all subjects. With `deleted`, soft-deleted ones are included."""
        return self._list(str, "subjects", deleted=deleted or None)

    def versions(self, subject: str, *, deleted: bool = False) -> list[int]:
        """Return the version numbers of a subject. With `deleted`, soft-deleted ones are included."""
        return self._list(int, "subjects", subject, "versions", deleted=deleted or None)

    def version(self, subject: str, version: int | str = "latest", *, deleted: bool = False) -> RegisteredSchema:
        """Return one version of a subject. With `deleted`, a soft-deleted version is found too."""
        return self._schema(self.request("GET", "subjects", subject, "versions", version, deleted=deleted or None))

    def all_versions(self, subject: str) -> list[RegisteredSchema]:
        """Return a subject's schemas from the oldest, including soft-deleted ones. A missing subject has none."""
        try:
            numbers = self.versions(subject, deleted=True)
        except RegistryError as error:
            if error.is_not_found:
                return []
            raise
        return [self.version(subject, number, deleted=True) for number in sorted(numbers)]

    def schema(self, schema_id: int | str, subject: str | None = None) -> RegisteredSchema:
        """Return the schema with an ID or a GUID. `subject` selects the schema context in which to look up an ID."""
        if isinstance(schema_id, str):
            return self._schema(self.request("GET", "schemas", "guids", schema_id))._replace(guid=schema_id)
        found = self._schema(self.request("GET", "schemas", "ids", schema_id, subject=subject))
        return found._replace(id=schema_id, subject="", version=0)  # the response names any one subject with this ID

    def register(
        self, subject: str, text: str, schema_type: str = "AVRO", references: Sequence[Mapping[str, Any]] = ()
    ) -> int:
        """Register a schema under a subject and return its ID."""
        body = {"schema": text, "schemaType": schema_type, "references": list(references)}
        return self._field(self.request("POST", "subjects", subject, "versions", body=body), "id", int)  # type: ignore[no-any-return]

    def look_up(
        self, subject: str, text: str, schema_type: str = "AVRO", references: Sequence[Mapping[str, Any]] = ()
    ) -> RegisteredSchema:
        """Return the version of a subject that has a schema."""
        body = {"schema": text, "schemaType": schema_type, "references": list(references)}
        return self._schema(self.request("POST", "subjects", subject, body=body))

    def incompatibilities(
        self, subject: str, text: str, schema_type: str = "AVRO", references: Sequence[Mapping[str, Any]] = ()
    ) -> list[str]:
        """Return the reasons why the subject would reject a schema, or an empty list if it would accept it."""
        body = {"schema": text, "schemaType": schema_type, "references": list(references)}
        try:
            response = self.request("POST", "compatibility", "subjects", subject, "versions", body=body, verbose=True)
        except RegistryError as error:
            if error.is_not_found:  # some registries report a new subject this way
                return []
            raise
        if self._field(response, "is_compatible", bool):
            return []
        return list(map(str, self._field(response, "messages", list, []))) or ["The registry gave no reason."]

    def compatibility_level(self, subject: str | None) -> str:
        """Return the compatibility level that applies to a subject, or the default level if `subject` is None."""
        try:
            response = self.request("GET", "config", *([subject] if subject else []), defaultToGlobal=True)
        except RegistryError as error:
            if not error.is_not_found:
                raise
            response = self.request("GET", "config")
        return str(self._field(response, "compatibilityLevel", str, ""))

    def set_compatibility_level(self, subject: str | None, level: str) -> None:
        """Set the compatibility level of a subject, or the default level if `subject` is None."""
        self.request("PUT", "config", *([subject] if subject else []), body={"compatibility": level})

    def unset_compatibility_level(self, subject: str) -> None:
        """Let a subject use the default compatibility level, and keep its other settings, such as `normalize`."""
        try:
            own = self.request("GET", "config", subject)
        except RegistryError as error:
            if error.is_not_found:
                return
            raise
        if self._field(own, "compatibilityLevel", str, ""):
            self.request("DELETE", "config", subject)  # the API cannot remove a single setting
            if others := {name: value for name, value in own.items() if name != "compatibilityLevel"}:
                self.request("PUT", "config", subject, body=others)

    def referenced_texts(self, references: Sequence[Mapping[str, Any]]) -> dict[str, str]:
        """Fetch the referenced schemas recursively, and return a mapping from reference names to schema texts.

        In the mapping, each schema comes after the schemas that it references.
        """
        texts: dict[str, str] = {}
        seen: set[str] = set()

        def visit(level: Sequence[Mapping[str, Any]], depth: int) -> None:
            for reference in level:
                name = reference["name"]
                if name in seen:
                    continue
                seen.add(name)
                size = sum(map(len, texts.values()))
                if depth > MAX_REFERENCE_DEPTH or len(seen) > MAX_REFERENCES or size > MAX_TOTAL_CHARS:
                    raise ValueError(
                        f"The schema's references exceed the limit of {MAX_REFERENCES} schemas,"
                        f" {MAX_REFERENCE_DEPTH} levels or {MAX_TOTAL_CHARS:,} characters."
                    )
                schema = self.version(reference["subject"], reference["version"], deleted=True)
                visit(schema.references, depth + 1)
                texts[name] = schema.text

        visit(references, 1)
        return texts

    def request(self, method: str, *path: object, body: object = None, **query: object) -> Any:
        """Send a request and return its parsed JSON response. Query parameters that are None are omitted."""
        target = "".join(f"/{quote(str(segment), safe='')}" for segment in path)
        parameters = {name: "true" if value is True else value for name, value in query.items() if value is not None}
        if parameters:
            target += f"?{urlencode(parameters)}"
        content = None if body is None else json.dumps(body).encode()
        for server in self._servers[:-1]:
            try:
                return self._request_server(server, method, target, content)
            except RegistryError as error:
                if 0 < error.status < HTTPStatus.INTERNAL_SERVER_ERROR:
                    raise
        return self._request_server(self._servers[-1], method, target, content)

    def _request_server(self, server: _Server, method: str, target: str, content: bytes | None) -> Any:
        headers = {"Accept": f"{_MEDIA_TYPE}, application/json"}
        if content is not None:
            headers["Content-Type"] = _MEDIA_TYPE
        if server.authorization:
            headers["Authorization"] = server.authorization
        url, deadline = server.url + target, real_time.monotonic() + self._timeout_s
        for _ in range(MAX_REDIRECTS + 1):
            try:
                status, location, data = self._exchange(method, urlsplit(url), headers, content, deadline)
            except (OSError, http_client().HTTPException, UnicodeError) as error:
                reason = (
                    f"timed out after {self._timeout_s:g} s" if real_time.monotonic() >= deadline else _describe(error)
                )
                raise RegistryError(f"Cannot reach the schema registry at {server.url}: {reason}") from None
            if status not in _REDIRECTS:
                return _parse_response(server, status, data)
            try:
                url = urljoin(url, location)
                is_same_origin = _origin(urlsplit(url)) == _origin(urlsplit(server.url))
            except ValueError:
                is_same_origin = False
            if not is_same_origin:
                raise RegistryError(
                    f"The schema registry at {server.url} redirects to another scheme, host or port. The client does "
                    "not follow such redirects. Use the redirect's target as the registry URL."
                )
        raise RegistryError(f"The schema registry at {server.url} redirected more than {MAX_REDIRECTS} times.")

    def _exchange(
        self, method: str, url: SplitResult, headers: dict[str, str], content: bytes | None, deadline: float
    ) -> tuple[int, str, bytes]:
        """Send one request on a new connection. Return the status, the `Location` header and the body."""
        _, host, port = _origin(url)
        target = f"{url.path}?{url.query}" if url.query else url.path
        proxy = _proxy_for(url)
        address = (host, port) if proxy is None else _origin(proxy)[1:]
        proxy_headers = {"Proxy-Authorization": _basic(_user_info(proxy))} if proxy and proxy.username else {}
        timeout_s = max(deadline - real_time.monotonic(), 0.001)
        if url.scheme == "https":
            connection = http_client().HTTPSConnection(*address, timeout=timeout_s, context=self._tls)
            if proxy is not None:
                connection.set_tunnel(host, port, proxy_headers)
        else:
            connection = http_client().HTTPConnection(*address, timeout=timeout_s)
            if proxy is not None:
                target, headers = f"http://{url.netloc}{target}", headers | proxy_headers
        try:
            connection.connect()
            # The socket's timeout applies to each read, so it does not stop a response that arrives byte by byte.
            watchdog = threading.Timer(deadline - real_time.monotonic(), _interrupt, [connection.sock])
            watchdog.daemon = True
            watchdog.start()
            try:
                connection.request(method, target, content, headers)
                with connection.getresponse() as response:
                    data = response.read(MAX_RESPONSE_BYTES + 1)
            finally:
                watchdog.cancel()
                watchdog.join()
        finally:
            connection.close()
        if real_time.monotonic() >= deadline:
            raise TimeoutError
        return response.status, response.getheader("Location", ""), data

    def _list(self, item_type: type, *path: object, **query: object) -> list[Any]:
        response = self.request("GET", *path, **query)
        if not isinstance(response, list) or not all(isinstance(item, item_type) for item in response):
            raise RegistryError(
                f"The response from {self.url} is not a valid list. Check that the URL points to a schema registry."
            )
        return response

    def _field(self, response: Any, name: str, field_type: type, default: Any = None) -> Any:
        value = response.get(name) if isinstance(response, dict) else None
        value = default if value is None else value
        if not isinstance(value, field_type):
            raise RegistryError(
                f"The response from {self.url} has no valid `{name}` field. Check that the URL points to a schema "
                "registry."
            )
        return value

    def _schema(self, response: Any) -> RegisteredSchema:
        reference_fields = {"name": str, "subject": str, "version": int}
        return RegisteredSchema(
            self._field(response, "schema", str),
            self._field(response, "schemaType", str, "AVRO"),
            [
                {name: self._field(reference, name, kind) for name, kind in reference_fields.items()}
                for reference in self._field(response, "references", list, [])
            ],
            self._field(response, "id", int, 0),
            self._field(response, "guid", str, ""),
            self._field(response, "subject", str, ""),
            self._field(response, "version", int, 0),
        )


def _parse_servers(urls: str, user_info: str | None) -> list[_Server]:
    servers = []
    for text in urls.split(","):
        try:
            url = urlsplit(text.strip())
            is_valid = url.scheme in _DEFAULT_PORTS and all(_origin(url)) and not (url.query or url.fragment)
            is_valid = is_valid and "@" not in url.path  # the rest of a password with an unescaped slash
        except ValueError:
            is_valid = False
        if not is_valid:  # the message omits the URL, which may contain a password
            raise ValueError(
                "The schema registry URL is invalid. Use http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH], and"
                " percent-encode special characters in the credentials."
            )
        credentials = _user_info(url) if url.username else user_info
        address = f"{url.scheme}://{url.netloc.rpartition('@')[2]}{url.path.rstrip('/')}"
        servers.append(_Server(address, _basic(credentials) if credentials else ""))
    return servers


def _origin(url: SplitResult) -> tuple[str, str, int]:
    return url.scheme, url.hostname or "", url.port or _DEFAULT_PORTS.get(url.scheme, 0)


def _user_info(url: SplitResult) -> str:
    return f"{unquote(url.username or '')}:{unquote(url.password or '')}"


def _basic(user_info: str) -> str:
    return f"Basic {b64encode(user_info.encode(errors='surrogateescape')).decode()}"


def _tls_context(ca_file: str | None, cert_file: str | None) -> ssl.SSLContext:
    file = ca_file
    try:
        context = ssl.create_default_context(cafile=ca_file)
        if ca_file:
            # Python 3.13 would reject a CA from a plain `openssl req -x509`, which connections to brokers accept.
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if file := cert_file:
            context.load_cert_chain(file, password="")  # without a password, OpenSSL would prompt for one
    except OSError as error:
        raise ValueError(f"Cannot load the PEM file {file} for the schema registry: {error}") from None
    return context


def _proxy_for(url: SplitResult) -> SplitResult | None:
    """Return the proxy that the environment configures for a URL, or None for a direct connection."""
    host = url.hostname or ""
    try:
        is_local = ip_address(host).is_loopback or ip_address(host).is_unspecified
    except ValueError:
        is_local = f".{host.rstrip('.')}".endswith(".localhost")
    proxy = None if is_local else getproxies().get(url.scheme)
    if not proxy or proxy_bypass(url.netloc):
        return None
    with suppress(ValueError):
        parsed = urlsplit(proxy if "://" in proxy else f"http://{proxy}")
        if parsed.scheme == "http" and all(_origin(parsed)):
            return parsed
    raise OSError(f"${url.scheme}_proxy is not an http:// URL")


def _interrupt(connected: socket.socket) -> None:
    with suppress(OSError):
        socket.socket.shutdown(connected, socket.SHUT_RDWR)  # the TLS override is unsafe during a read


def _describe(error: Exception) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return (
            f"the server's certificate is not trusted ({error.verify_message}). Specify the CA file with --registry-ca."
        )
    if isinstance(error, OSError):
        return error.strerror or str(error)
    return "the response is not valid HTTP. Check the URL's scheme and port."


def _parse_response(server: _Server, status: int, data: bytes) -> Any:
    """Return the JSON of a successful response, or raise `RegistryError`."""
    name = f"The schema registry at {server.url}"
    if len(data) > MAX_RESPONSE_BYTES:
        raise RegistryError(f"{name} sent a response that exceeds the limit of {MAX_RESPONSE_BYTES >> 20} MiB.")
    if status == HTTPStatus.UNAUTHORIZED:
        problem = "rejected the credentials" if server.authorization else "requires authentication"
        raise RegistryError(
            f"{name} {problem} (HTTP 401). Put USER:PASSWORD in the URL or in $SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO.",
            status,
        )
    try:
        response = json.loads(data)
    except (ValueError, RecursionError):
        response = None
    if status < HTTPStatus.MULTIPLE_CHOICES and response is not None:
        return response
    if isinstance(response, dict) and isinstance(code := response.get("error_code"), int):
        message = printable(re.sub(r"\s", " ", str(response.get("message"))[:4000]))
        raise RegistryError(f"{name} returned error {code}: {message}", status, code)
    raise RegistryError(f"{name} sent an unexpected response (HTTP {status}). Check the URL.", status)
