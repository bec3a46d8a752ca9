"""The servers that `--dependency`, `--postgres` and `--http` name, behind one proxy.

Invariants:
- No connection is opened before every server has been accepted as local, or allowed as remote.
- With `--postgres`, the service, the probe and the reset get the copy in every variable that names the original.
- An original is unlocked only while no service waits for it.
"""

from __future__ import annotations

import os
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Protocol

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.dependencies import psql
from blumfeld.checks.crash.dependencies.addresses import Address, parse_address, require_local
from blumfeld.checks.crash.dependencies.proxy import Proxy

if TYPE_CHECKING:
    from blumfeld.checks.crash.dependencies.http_endpoint import HttpEndpoint
    from blumfeld.checks.crash.dependencies.postgres import Postgres
    from blumfeld.checks.crash.dependencies.traffic import Request
    from blumfeld.checks.crash.verdict.content import Content


class Processes(Protocol):
    """The processes of one instance of the service."""

    def is_running(self, program: str) -> bool:
        """Return whether one of the processes has this name."""

    def connections(self) -> dict[object, tuple[str, int]]:
        """Return the remote IP address and port of each open TCP connection."""


class Dependencies:
    """The dependencies of a service. Add them, call `open`, and call `close` in any case.

    The `add_` methods raise ValueError, and the others raise `NotChecked`.

    Args:
        bypass: The variables that keep the service from sending loopback requests to the user's HTTP proxy.
    """

    def __init__(self, environment: Mapping[str, str], bypass: Mapping[str, str], *, allows_remote: bool) -> None:
        self._environment, self._bypass, self._allows_remote = environment, bypass, allows_remote
        self._cleanup = ExitStack()
        self.proxy = self._cleanup.enter_context(closing(Proxy()))
        self._scripts = self._cleanup.enter_context(TemporaryDirectory(prefix="blumfeld-"))
        self._addresses: dict[str, Address] = {}
        self._ports: dict[str, int] = {}
        self._databases: dict[str, Postgres] = {}
        self._used_copies: set[str] = set()
        self._has_run = False
        self._endpoints: dict[str, HttpEndpoint] = {}
        self._requests: dict[str, set[Request]] = {}
        """The requests that followed the inputs of each topic in the first clean run."""

    @property
    def names(self) -> list[str]:
        """The names of all dependencies."""
        return list(self._addresses)

    @property
    def observed(self) -> list[str]:
        """The dependencies whose effects are known without a probe."""
        return [*self._databases, *self._endpoints]

    # --- Setting up ---

    def add_server(self, text: str) -> None:
        """Add a value of `--dependency`, unless another option has implied it."""
        if text not in self._addresses and not self._leads_to_copy(text):
            self._add(parse_address(text, self._environment))

    def add_postgres(self, variable: str, ignored_tables: Sequence[str]) -> None:
        """Add a value of `--postgres`, unless an earlier one names the same database."""
        if self._leads_to_copy(variable):
            return
        try:
            from blumfeld.checks.crash.dependencies.postgres import Postgres
        except NotChecked as error:
            raise ValueError(str(error)) from None
        database = self._cleanup.enter_context(closing(Postgres(variable, self._environment, ignored_tables)))
        self._add(database.address)
        self._databases[variable] = database

    def add_http(self, variable: str, response: bytes) -> None:
        """Add a value of `--http`."""
        from blumfeld.checks.crash.dependencies.http_endpoint import HttpEndpoint

        endpoint = self._cleanup.enter_context(closing(HttpEndpoint(variable, self._environment, response)))
        self._add(endpoint.address)
        self._endpoints[variable] = endpoint

    def _leads_to_copy(self, text: str) -> bool:
        aliases = [alias for database in self._databases.values() for alias in database.aliases]
        return any(text.split(":") in (alias.names, [*alias.address.values]) for alias in aliases)

    def _add(self, address: Address) -> None:
        for other in self._addresses.values():
            # Only the variable with the port must differ. Two servers may share the one with the host.
            if shared := {*list(address.values)[-1:]} & {*other.values}:
                raise ValueError(f"{min(shared)} is named twice. Give each server one option")
        if not self._allows_remote:
            require_local(address)
        try:
            port = self.proxy.listen(address.name, address.host, address.port, address.listen_port)
        except OSError as error:
            raise ValueError(
                f"the proxy cannot listen on port {address.listen_port}: {os.strerror(error.errno or 0)}. "
                "Put a free port before the =, and let the service connect to it"
            ) from None
        self._addresses[address.name], self._ports[address.name] = address, port

    def open(self) -> list[str]:
        """Check, copy and lock the databases, and return notes for the user."""
        return [note for database in self._databases.values() for note in database.open()]

    def close(self) -> None:
        """Drop the copies, and stop the endpoints and the proxy."""
        with self._cleanup:
            self.proxy.reset()

    # --- The original databases ---

    @property
    def lock_descriptors(self) -> list[int]:
        """The sockets that keep the originals locked."""
        return [descriptor for database in self._databases.values() for descriptor in database.lock_descriptors]

    def answer_pings(
        self, instances: Collection[Processes], shell_runs: Callable[[str], bool] = lambda _: False
    ) -> None:
        """Let `pg_isready` succeed on a locked original, in the service or in the shell of `--probe` or `--reset`."""

        def is_pinging(name: str) -> bool:
            if any(instance.is_running("pg_isready") for instance in instances):
                return True
            # Ending a waiting session of the service would hide it, and its next attempt could find no lock.
            return shell_runs("pg_isready") and not self._is_blocking(name, instances)

        for name, database in self._databases.items():
            database.answer_pings(partial(is_pinging, name))

    def _is_blocking(self, name: str, instances: Collection[Processes]) -> bool:
        def list_peers() -> dict[object, tuple[str, int]]:
            return {own: peer for instance in instances for own, peer in instance.connections().items()}

        return self._databases[name].is_blocking(list_peers, self._ports[name])

    def guard_originals(self, instances: Collection[Processes], *, has_handled_input: bool) -> None:
        """Raise `OriginalReached` if the service waits for a locked original. Unlock them after its first input."""
        self.answer_pings(instances)
        blocking = [self._is_blocking(name, instances) for name in self._databases]
        is_delayed = any(database.is_copy_delayed() for database in self._databases.values())
        if not any(blocking) and (is_delayed or (has_handled_input and not self.unused_copies())):
            for database in self._databases.values():
                database.unlock()

    def describe_waiting(self) -> str:
        """Return further sentences about the clients that have been waiting for a locked original."""
        return "".join(database.describe_waiting() for database in self._databases.values())

    def require_unchanged(self, *, is_final: bool) -> None:
        """Unlock the originals, and raise `OriginalReached` if one was written to. No service may be running."""
        for database in self._databases.values():
            database.require_unchanged(is_final=is_final)

    # --- One run ---

    def reset(self) -> None:
        """Remove the faults and the effects of the previous run. Raises `OriginalReached` too."""
        self.proxy.reset()
        if self._has_run:
            self.require_unchanged(is_final=False)
        self._has_run = True
        for database in self._databases.values():
            database.reset()
        for endpoint in self._endpoints.values():
            endpoint.reset()

    def service_environment(self, environment: Mapping[str, str]) -> dict[str, str]:
        """Return the environment with the variables that lead the service to the proxy."""
        variables = {**environment, **self._bypass, **self._psql_variables(environment)}
        for name, address in self._addresses.items():
            variables |= (self._databases.get(name) or address).variables(self._ports[name])
        return variables

    def shell_environment(self, environment: Mapping[str, str]) -> dict[str, str]:
        """Return the environment for `--probe` and `--reset`, which reach the servers directly."""
        variables = {**environment, **self._psql_variables(environment)}
        for database in self._databases.values():
            variables |= database.variables()
        return variables

    def _psql_variables(self, environment: Mapping[str, str]) -> dict[str, str]:
        copies = [database.database_names for database in self._databases.values()]
        return psql.install(self._scripts, copies, environment) if copies else {}

    def effects(self, *, is_final: bool) -> list[Content]:
        """Return the rows of the copies, and the writes that the endpoints have accepted."""
        rows = [row for database in self._databases.values() for row in database.effects(is_final=is_final)]
        return rows + [write for endpoint in self._endpoints.values() for write in endpoint.effects()]

    # --- What the clean runs show ---

    def unused_copies(self) -> list[str]:
        """Return the databases whose copies have had no session through the proxy. That of a probe does not count."""
        reached = {request.dependency for request in self.proxy.requests_since(0.0)}
        for name in (self._databases.keys() & reached) - self._used_copies:
            if self._databases[name].has_seen_session():
                self._used_copies.add(name)
        return [name for name in self._databases if name not in self._used_copies]

    def pin_updated_rows(self) -> list[Content]:
        """Keep reading the rows of large tables that the first run has updated, and return their starting values."""
        return [row for database in self._databases.values() for row in database.pin_updated_rows()]

    def consumed_tables(self) -> set[str]:
        """Return the places of the tables from which the stopped service has deleted rows, such as an outbox."""
        return {place for database in self._databases.values() for place in database.consumed_tables()}

    def unmatched_tables(self) -> list[str]:
        """Return the values of `--ignore-table` that match no table in any database."""
        counts = Counter(name for database in self._databases.values() for name in set(database.unmatched_tables))
        return sorted(name for name, count in counts.items() if count == len(self._databases))

    @contextmanager
    def watching(self, topic: str) -> Iterator[None]:
        """Attribute the requests during a block to the inputs of a topic."""
        began_s = time.monotonic()
        yield
        self._requests[topic] = set(self.proxy.requests_since(began_s))

    def used_by_topic(self) -> dict[str, list[str]]:
        """Return, for each input topic, the dependencies that got requests other than routine ones."""
        return {
            topic: sorted({request.dependency for request in requests - self.proxy.routine})
            for topic, requests in self._requests.items()
        }
