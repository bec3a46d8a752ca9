"""Tests that a wildcard listener also accepts the loopback address of the other IP family, and no other address."""

from __future__ import annotations

import asyncio
import errno
import socket
import subprocess
import sys
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

import pytest

from blumfeld.env.net import RealNetwork
from blumfeld.testing import Kafka
from tests.helpers.own_network import has_network_namespaces, in_network_namespace
from tests.launch.brokers import running
from tests.launch.dynamic_configs import alter

TIMEOUT_S = 60
API_VERSIONS = bytes.fromhex("0000000a 0012 0000 00000001 ffff")
CONTROL_PORT = 9000
OTHER_IPV4 = "127.0.0.2"
"""An address that only a socket on 0.0.0.0 accepts. It stands for an external address."""


def answers(host: str, port: int) -> bool:
    try:
        with socket.create_connection((host, port), TIMEOUT_S) as connection:
            connection.sendall(API_VERSIONS)
            return bool(connection.recv(1))
    except ConnectionError:
        return False


def up(directory: Path, listeners: str, *settings: str):
    protocols = ",".join(f"{name}:PLAINTEXT" for name in ("PLAINTEXT", "SIX", "CONTROLLER"))
    given = (f"listeners={listeners}", f"listener.security.protocol.map={protocols}", *settings)
    return running(directory, *(word for setting in given for word in ("--set", setting)))


def both_loopbacks_are_accepted_also_after_an_outage(directory: Path) -> None:
    listeners = "PLAINTEXT://0.0.0.0:9092,SIX://[::]:9094,CONTROLLER://0.0.0.0:9093"
    quorum = ("node.id=1", "controller.listener.names=CONTROLLER", "controller.quorum.voters=1@localhost:9093")
    with up(directory, listeners, *quorum, "process.roles=broker,controller", f"blumfeld.control.port={CONTROL_PORT}"):
        for topic in ("before", "after"):
            for port in (9092, 9093, 9094):
                assert (answers("127.0.0.1", port), answers("::1", port)) == (True, True), port
            assert (answers(OTHER_IPV4, 9092), answers(OTHER_IPV4, 9094)) == (True, False)
            with Kafka("[::1]:9092") as kafka:
                kafka.produce(kafka.topic(topic), b"a")
            url = f"http://127.0.0.1:{CONTROL_PORT}/crash-test/outage"
            outage = Request(url, b'{"seconds": 0}', {"Content-Type": "application/json"})
            build_opener(ProxyHandler({})).open(outage, timeout=TIMEOUT_S).close()


def another_listener_keeps_its_port(directory: Path) -> None:
    first, six = "PLAINTEXT://0.0.0.0:9092", "SIX://[::]:9092"

    def is_served_by_six() -> bool:
        is_wildcard_bound = f"{0:032}:{9092:04X}" in Path("/proc/net/tcp6").read_text()
        return is_wildcard_bound and answers("::1", 9092)

    with up(directory, f"{first},{six}") as broker:
        assert is_served_by_six()
        alter("127.0.0.1:9092", {"listeners": first})
        broker.kafka.wait_until(lambda: not is_served_by_six() and answers("::1", 9092))
        alter("127.0.0.1:9092", {"listeners": None})
        broker.kafka.wait_until(is_served_by_six)
        assert "cannot" not in broker.output.lower()


def a_busy_loopback_address_is_not_fatal(directory: Path) -> None:
    with (
        socket.create_server(("::1", 9092), family=socket.AF_INET6),
        up(directory, "PLAINTEXT://0.0.0.0:9092") as broker,
    ):
        assert answers("127.0.0.1", 9092)
        assert "cannot also accept connections on ::1 port 9092" in broker.output


@pytest.mark.slow
@pytest.mark.parametrize(
    "scenario",
    [
        both_loopbacks_are_accepted_also_after_an_outage,
        another_listener_keeps_its_port,
        a_busy_loopback_address_is_not_fatal,
    ],
)
def test_in_a_network_namespace(scenario, tmp_path: Path) -> None:
    if not has_network_namespaces() or not Path("/proc/net/if_inet6").exists():
        pytest.skip("needs network namespaces and IPv6")
    command = in_network_namespace(sys.executable, "-m", __name__, scenario.__name__, str(tmp_path))
    done = subprocess.run(command, capture_output=True, text=True, timeout=3 * TIMEOUT_S)
    assert done.returncode == 0, done.stderr


def test_a_system_without_ipv6_fails_like_any_other_bind(monkeypatch: pytest.MonkeyPatch) -> None:
    class WithoutIpv6(socket.socket):
        def __init__(self, family=socket.AF_INET, *arguments, **options):
            if family == socket.AF_INET6:
                raise OSError(errno.EAFNOSUPPORT, "not supported")
            super().__init__(family, *arguments, **options)

    with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
        monkeypatch.setattr(socket, "socket", WithoutIpv6)
        with pytest.raises(OSError, match=r"not supported|could not bind"):
            runner.run(RealNetwork().listen("::1", 0, asyncio.Protocol))


if __name__ == "__main__":
    globals()[sys.argv[1]](Path(sys.argv[2]))
