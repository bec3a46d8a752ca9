"""The simulated network: a way from each host to each other one, which may be slow or cut.

Owns which ways are cut, and what waits for them: nothing is lost on the way for good, since TCP sends again.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.testing.simulation.host import Host
    from blumfeld.testing.simulation.universe import Universe

LATENCY_S = 0.0004
"""What most segments take at most."""
LATE_S = 0.02
"""What a few take."""
LOOPBACK_S = 0.00005
RETRANSMISSION_S = 1.0
"""How long it takes at most until a sender notices that a way is whole again."""


class Way:
    """From one host to another, in this direction alone."""

    __slots__ = ("_is_loopback", "_universe", "_waiting", "cut_ports", "extra_s", "is_cut", "target")

    def __init__(self, universe: Universe, source: Host, target: Host) -> None:
        self._universe = universe
        self._is_loopback = source is target
        self._waiting: list[Callable[[], object]] = []
        self.target = target
        self.is_cut = False
        self.cut_ports: set[int] = set()
        """Server ports whose connections are cut while the others work."""
        self.extra_s = 0.0
        """What each segment takes more, at most."""

    @property
    def is_open(self) -> bool:
        """Whether what is sent now arrives."""
        return self.target.is_on and not self.is_cut

    def latency_s(self) -> float:
        """What the next segment takes."""
        random = self._universe.random.random
        if self._is_loopback:
            return LOOPBACK_S * random()
        return random() * ((LATENCY_S if random() >= 0.01 else LATE_S) + self.extra_s)

    def when_open(self, happens: Callable[[], object]) -> None:
        """Have an event happen when the way is whole again."""
        self._waiting.append(happens)

    def look(self) -> None:
        """Let those go on that waited, if they can."""
        if self.is_open:
            waiting, self._waiting = self._waiting, []
            for happens in waiting:
                self._universe.after(RETRANSMISSION_S * self._universe.random.random(), happens)


class PortWay:
    """A way as used by the connections to one server port."""

    __slots__ = ("_port", "_way", "latency_s", "when_open")

    def __init__(self, way: Way, port: int) -> None:
        self._way = way
        self._port = port
        self.latency_s = way.latency_s
        self.when_open = way.when_open

    @property
    def is_open(self) -> bool:
        """Whether a segment that is sent now arrives."""
        return self._way.is_open and self._port not in self._way.cut_ports


class Network:
    """All ways. Hosts are named as in `Universe.host`."""

    def __init__(self, universe: Universe) -> None:
        self._universe = universe
        self._ways: dict[tuple[Host, Host], Way] = {}

    def way(self, source: Host, target: Host) -> Way:
        """The way from one host to another."""
        way = self._ways.get((source, target))
        if way is None:
            way = self._ways[source, target] = Way(self._universe, source, target)
        return way

    def host_at(self, source: Host, address: str) -> Host | None:
        """Who has an address, seen from a host."""
        if address.startswith("127."):
            return source
        return next((host for host in self._universe.hosts.values() if host.address == address), None)

    def cut(self, one: str, other: str, *, one_way: bool = False, port: int | None = None) -> None:
        """Block traffic between two hosts.

        Args:
            one_way: block only the direction from the first host to the second.
            port: block only the connections to this server port, as a firewall rule would.
        """
        for way in self._between(one, other, one_way=one_way):
            if port is None:
                way.is_cut = True
            else:
                way.cut_ports.add(port)

    def slow(self, one: str, other: str, extra_s: float) -> None:
        """Let each segment between two hosts take up to so much more time."""
        for way in self._between(one, other, one_way=False):
            way.extra_s = extra_s

    def heal(self) -> None:
        """Let everything through again."""
        for way in self._ways.values():
            way.is_cut = False
            way.cut_ports.clear()
            way.extra_s = 0.0
            way.look()

    def host_is_on(self, host: Host) -> None:
        """A host came back: those who have sent to it notice."""
        for way in self._ways.values():
            if way.target is host:
                way.look()

    def _between(self, one: str, other: str, *, one_way: bool) -> list[Way]:
        hosts = self._universe.host(one), self._universe.host(other)
        return [self.way(*hosts)] if one_way else [self.way(*hosts), self.way(*hosts[::-1])]
