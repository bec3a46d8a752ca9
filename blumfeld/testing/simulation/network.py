"""The simulated network: a directed link between each pair of hosts, which can be slowed or cut.

A cut link holds data instead of losing it, because TCP retransmits.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.testing.simulation.host import Host
    from blumfeld.testing.simulation.universe import Universe

LATENCY_S = 0.0004
"""The network latency within which 99 % of the simulated TCP segments arrive."""
TAIL_LATENCY_S = 0.02
"""The maximum network latency of the slowest 1 % of the TCP segments."""
LOOPBACK_S = 0.00005
RETRANSMISSION_S = 1.0
"""The maximum delay until a sender retransmits after a link is restored."""


class Link:
    """The one-way link from one host to another."""

    __slots__ = ("_is_loopback", "_universe", "_waiting", "cut_ports", "extra_s", "is_cut", "target")

    def __init__(self, universe: Universe, source: Host, target: Host) -> None:
        self._universe = universe
        self._is_loopback = source is target
        self._waiting: list[Callable[[], object]] = []
        self.target = target
        self.is_cut = False
        self.cut_ports: set[int] = set()
        """The server ports to which this link blocks connections. Connections to other ports are unaffected."""
        self.extra_s = 0.0
        """The maximum random latency, in seconds, that this link adds to each TCP segment."""

    @property
    def is_open(self) -> bool:
        """Whether the link can deliver data: it is not cut, and the target host is powered on."""
        return self.target.is_on and not self.is_cut

    def latency_s(self) -> float:
        """Return a random latency, in seconds, for the next TCP segment that is sent over this link."""
        random = self._universe.random.random
        if self._is_loopback:
            return LOOPBACK_S * random()
        return random() * ((LATENCY_S if random() >= 0.01 else TAIL_LATENCY_S) + self.extra_s)

    def when_open(self, callback: Callable[[], object]) -> None:
        """Schedule a callback for when the link is restored."""
        self._waiting.append(callback)

    def wake_waiters(self) -> None:
        """Schedule the callbacks that were waiting for this link to be restored, if it is now open."""
        if self.is_open:
            waiting, self._waiting = self._waiting, []
            for callback in waiting:
                self._universe.after(RETRANSMISSION_S * self._universe.random.random(), callback)


class PortLink:
    """A view of a network link that applies only to the connections to one server port.

    It allows a test to block one port without cutting the whole link.
    """

    __slots__ = ("_link", "_port", "latency_s", "when_open")

    def __init__(self, link: Link, port: int) -> None:
        self._link = link
        self._port = port
        self.latency_s = link.latency_s
        self.when_open = link.when_open

    @property
    def is_open(self) -> bool:
        """Whether the link can currently deliver data for connections to this server port."""
        return self._link.is_open and self._port not in self._link.cut_ports


class Network:
    """The links between all hosts, available as `Universe.network`. Hosts are identified by name."""

    def __init__(self, universe: Universe) -> None:
        self._universe = universe
        self._links: dict[tuple[Host, Host], Link] = {}
        self._faulty_hosts: set[Host] = set()
        """The hosts with a link that was cut or slowed since the last `heal`."""
        self._ran_during_fault: dict[Host, bool] = {}
        """For each host that ever had such a link, whether it ran a process meanwhile."""

    def link(self, source: Host, target: Host) -> Link:
        """Return the link from one host to another, creating it on first use."""
        link = self._links.get((source, target))
        if link is None:
            link = self._links[source, target] = Link(self._universe, source, target)
        return link

    def host_at(self, source: Host, address: str) -> Host | None:
        """Return the host whose IP address is `address`, or None. Loopback addresses resolve to the host `source`."""
        if address.startswith("127."):
            return source
        return next((host for host in self._universe.hosts.values() if host.address == address), None)

    def cut(self, one: str, other: str, *, one_way: bool = False, port: int | None = None) -> None:
        """Block traffic between two hosts until `heal` is called.

        Args:
            one: The name of the first host.
            other: The name of the second host.
            one_way: Whether to block only the direction from the first host to the second.
            port: If given, block only the connections to this server port, as a firewall rule would.
        """
        for link in self._between(one, other, one_way=one_way):
            if port is None:
                link.is_cut = True
            else:
                link.cut_ports.add(port)

    def slow(self, one: str, other: str, extra_s: float) -> None:
        """Add a random latency to every TCP segment between two hosts until `heal` is called.

        Args:
            one: The name of the first host.
            other: The name of the second host.
            extra_s: The maximum added latency, in seconds.
        """
        for link in self._between(one, other, one_way=False):
            link.extra_s = extra_s

    def heal(self) -> None:
        """Remove all cuts and added latency."""
        self._faulty_hosts.clear()
        for link in self._links.values():
            link.is_cut = False
            link.cut_ports.clear()
            link.extra_s = 0.0
            link.wake_waiters()

    def host_is_on(self, host: Host) -> None:
        """Resume delivery on the links to a host that was powered on again."""
        for link in self._links.values():
            if link.target is host:
                link.wake_waiters()

    def _between(self, one: str, other: str, *, one_way: bool) -> list[Link]:
        hosts = self._universe.host(one), self._universe.host(other)
        for host in hosts:
            self._faulty_hosts.add(host)
            self._ran_during_fault[host] = self._ran_during_fault.get(host, False) or host.loop is not None
        return [self.link(*hosts)] if one_way else [self.link(*hosts), self.link(*hosts[::-1])]

    def _on_process_start(self, host: Host) -> None:
        if host in self._faulty_hosts:
            self._ran_during_fault[host] = True

    def _describe_idle_hosts(self) -> Iterator[str]:
        """Yield a note for each host that never ran a process while a link to it was cut or slowed."""
        running = [repr(host.name) for host in self._universe.hosts.values() if host.loop is not None]
        for host, has_run in self._ran_during_fault.items():
            if not has_run:
                yield (
                    f"not exercised: a link to the host {_describe_name(host.name)} was cut or slowed, but that host "
                    "ran nothing meanwhile. Pass the name of a host that runs during the fault. Running at the end: "
                    f"{', '.join(running) or 'none'}."
                )

    # Earlier name, kept for compatibility.
    way = link


def _describe_name(name: object) -> str:
    """Describe what a test has passed as a host name, which may be a node ID or a service by mistake."""
    return repr(name) if isinstance(name, str | int) else f"<{type(name).__name__}>"
