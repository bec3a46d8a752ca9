"""Tests that a slow login succeeds once the broker has responded, and that a silent address still fails quickly."""

import asyncio
from contextlib import suppress
from unittest.mock import AsyncMock

import pytest
from click.testing import CliRunner

from blumfeld.broker.network.sasl_listener import AUTHENTICATION_TIMEOUT_S
from blumfeld.cli.doctor import diagnosis
from blumfeld.cli.doctor.diagnosis import Diagnosis
from blumfeld.cli.main import cli
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import NoBroker
from blumfeld.env.platform import system
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.metadata import MetadataResponse
from blumfeld.protocol.messages.sasl_authenticate import SaslAuthenticateResponse
from blumfeld.protocol.messages.sasl_handshake import SaslHandshakeResponse
from blumfeld.rpc.node_client import (
    LOGIN_TIMEOUT_MS,
    Closed,
    LoginFailed,
    NodeClient,
    NodeConnectionError,
    TimedOut,
    Unreachable,
)
from blumfeld.security.client_security import ClientSecurity
from blumfeld.security.sasl.exchange import AuthenticationError, ClientLogin
from blumfeld.security.sasl.plain import PlainClient
from blumfeld.testing import Kafka
from blumfeld.testing.simulation import Universe
from blumfeld.testing.simulation.network import Link
from tests.cluster.peers import Peer, listening

HOST, PORT = "127.0.0.1", 9092
"""An address in the simulation."""
ACCESS = ClientSecurity(login=ClientLogin("PLAIN", lambda: PlainClient("ann", "secret")))
NEVER_S = 1_000


class SlowBroker(Peer):
    """A simulated SASL listener. It sends its first response at once, and accepts the credentials after `login_s`."""

    def __init__(self, universe):
        handlers = {
            ApiKey.SASL_HANDSHAKE: self._handshake,
            ApiKey.SASL_AUTHENTICATE: self._authenticate,
            ApiKey.METADATA: lambda _: MetadataResponse(brokers=[], topics=[], cluster_id="c"),
        }
        versions = {ApiKey.SASL_HANDSHAKE: (0, 1), ApiKey.SASL_AUTHENTICATE: (0, 2), ApiKey.METADATA: (1, 12)}
        super().__init__(versions, handlers)
        self.universe, self.env = universe, universe.host("world").env()
        self.login_s = 0

    def _handshake(self, request):
        code = ErrorCode.NONE if request.mechanism == "PLAIN" else ErrorCode.UNSUPPORTED_SASL_MECHANISM
        return SaslHandshakeResponse(error_code=code, mechanisms=["PLAIN"])

    def _authenticate(self, request):
        loop = self.universe.host("world").ensure_process()
        response, future = (
            SaslAuthenticateResponse(error_code=0, error_message=None, auth_bytes=b""),
            loop.create_future(),
        )
        loop.call_later(self.login_s, future.set_result, response)
        return future

    def serve(self, coroutine):
        """Listen until the coroutine has finished."""

        async def main():
            async with listening(self, PORT):
                await coroutine

        self.universe.run(main())

    def failure_s(self, coroutine):
        """Return the whole seconds after which a request has failed, or None if it has succeeded."""
        with suppress(NoBroker, NodeConnectionError):
            self.serve(coroutine)
            return None
        return round(self.universe.elapsed_s)

    def diagnose(self, login_timeout_ms, access=ACCESS):
        """Return `doctor`'s finding about the login."""
        findings = []
        self.serve(Diagnosis(self.env, access, 3.0, findings.append, None, login_timeout_ms).run([(HOST, PORT)]))
        return next(finding for finding in findings if finding.check == "login")


@pytest.fixture
def broker():
    universe = Universe(0)
    yield SlowBroker(universe)
    universe.close()


LIMITS = [
    # The client's arguments, and its limits in seconds before and after the broker's first response
    ({}, 5, 30),
    ({"timeout_s": 60}, 5, 30),
    ({"timeout_s": 8}, 5, 8),
    ({"timeout_s": 1}, 5, 5),
    ({"connect_timeout_ms": 3_000}, 3, 3),
    ({"connect_timeout_ms": 3_000, "login_timeout_ms": LOGIN_TIMEOUT_MS, "timeout_s": 10}, 3, 30),
]


@pytest.mark.parametrize(("arguments", "silence_s", "login_s"), LIMITS, ids=str)
@pytest.mark.parametrize("case", ["slow login", "endless login", "silent", "late first response"])
def test_the_limit_is_longer_once_the_broker_has_responded(broker, arguments, silence_s, login_s, case):
    broker.delay_s, broker.login_s, failure_s = {
        "slow login": (0, max(silence_s, login_s - silence_s) - 1, None),
        "endless login": (0, NEVER_S, login_s),
        "silent": (NEVER_S, 0, silence_s),
        "late first response": (silence_s + 1, 0, silence_s),
    }[case]
    client = ClusterClient(broker.env, f"{HOST}:{PORT}", access=ACCESS, **arguments)
    assert broker.failure_s(client.metadata([])) == failure_s


def test_a_login_that_stalls_once_is_repeated_on_a_new_connection(broker):
    authenticate = broker.handlers[ApiKey.SASL_AUTHENTICATE]

    def ignore_once(request):
        broker.handlers[ApiKey.SASL_AUTHENTICATE] = authenticate

    broker.handlers[ApiKey.SASL_AUTHENTICATE] = ignore_once
    client = ClusterClient(broker.env, f"{HOST}:{PORT}", access=ACCESS, timeout_s=10, login_timeout_ms=LOGIN_TIMEOUT_MS)
    assert broker.failure_s(client.retry(client.metadata)) is None
    assert round(broker.universe.elapsed_s) == 5


def test_a_link_between_nodes_keeps_its_limit(broker):
    broker.login_s = 6
    assert broker.failure_s(NodeClient(broker.env, HOST, PORT, access=ACCESS).connect()) == 5


@pytest.mark.parametrize(("login_timeout_ms", "failure_s"), [(LOGIN_TIMEOUT_MS, None), (None, 3)])
def test_the_tcp_handshake_does_not_count_as_silence(broker, monkeypatch, login_timeout_ms, failure_s):
    monkeypatch.setattr(Link, "latency_s", lambda _: 1.0)
    link = NodeClient(
        broker.env, HOST, PORT, connect_timeout_ms=3_000, login_timeout_ms=login_timeout_ms, access=ACCESS
    )
    assert broker.failure_s(link.connect()) == failure_s


def test_doctor_waits_for_a_slow_login(broker):
    broker.login_s = 20
    assert broker.diagnose(LOGIN_TIMEOUT_MS).status == "ok"


async def request_token():
    raise AuthenticationError("failed to get a token") from TimeoutError()


class SlowTokenEndpoint(PlainClient):
    first = staticmethod(request_token)


@pytest.mark.parametrize("exchange", [PlainClient, SlowTokenEndpoint])
@pytest.mark.parametrize("login_timeout_ms", [None, LOGIN_TIMEOUT_MS])
def test_doctor_does_not_blame_the_credentials_for_a_timeout(broker, login_timeout_ms, exchange):
    broker.login_s = NEVER_S
    finding = broker.diagnose(login_timeout_ms, ClientSecurity(login=ClientLogin("PLAIN", lambda: exchange("a", "b"))))
    assert finding.found.startswith("does not complete the login in time")
    assert "--timeout" in finding.cure
    assert "credentials" not in finding.cure


@pytest.mark.parametrize(
    "step", ["blumfeld.cli.doctor.diagnosis._sasl_mechanisms", "blumfeld.rpc.sasl_client.authenticate"]
)
@pytest.mark.parametrize(("closed_after_s", "is_slow"), [(2, False), (AUTHENTICATION_TIMEOUT_S, True)])
def test_doctor_recognizes_the_login_timeout_of_the_broker(broker, monkeypatch, step, closed_after_s, is_slow):
    async def lose_connection(*arguments):
        await asyncio.sleep(closed_after_s)
        raise Closed("the connection was lost")

    monkeypatch.setattr(step, lose_connection)
    monkeypatch.setattr(diagnosis, "_unverified_tls_context", lambda: None)  # the simulated listener has no TLS
    findings = []
    broker.serve(Diagnosis(broker.env, ACCESS, 60.0, findings.append).run([(HOST, PORT)]))
    assert findings[-1].status == "problem"
    assert ("if the link is slow" in findings[-1].cure) == is_slow


SLOW_TLS = Unreachable("no answer")
SLOW_TLS.__cause__ = TimeoutError()


@pytest.mark.parametrize(
    ("failures", "is_slow"),
    [
        ([TimedOut(), SLOW_TLS], True),
        ([Closed(), SLOW_TLS], True),
        ([Closed(), TimedOut()], True),
        ([Closed(), Closed()], False),
        ([ProtocolError("HTTP"), SLOW_TLS], False),
    ],
)
def test_doctor_does_not_conclude_from_a_timeout_that_a_port_has_no_broker(failures, is_slow):
    finding = diagnosis._explain_unknown_protocol("address", failures)
    assert ("not a Kafka broker" in finding.found) != is_slow
    assert ("--timeout" in finding.cure) == is_slow


@pytest.fixture
def limits(monkeypatch):
    """The timeouts in ms of all attempts to connect. Each attempt fails without using the network."""
    found = set()

    async def establish(link):
        found.add((link._connect_timeout_ms, link._login_timeout_ms))
        raise LoginFailed("not connected")

    async def probe(*arguments, **options):
        return None

    monkeypatch.setattr(NodeClient, "_establish", establish)
    monkeypatch.setattr(diagnosis, "probe", probe)
    return found


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("topics list", (5_000, 30_000)),
        ("doctor", (3_000, 30_000)),
        ("doctor --timeout 3", (3_000, None)),
    ],
)
def test_each_command_has_its_limits(limits, words, expected):
    assert CliRunner().invoke(cli, [*words.split(), "-b", f"{HOST}:1"]).exit_code == 1
    assert limits == {expected}


@pytest.mark.parametrize("command", ["registry", "console"])
def test_each_server_has_its_limits(limits, monkeypatch, command):
    async def load_overview(console, listening, stopping):
        listening.close()
        await console.overview.ensure_fresh()
        await console.overview.close()

    monkeypatch.setattr("blumfeld.console.server.serve", load_overview)
    monkeypatch.setattr(system, "run_server", asyncio.run)
    monkeypatch.setattr("logging.basicConfig", lambda **options: None)
    for module in ("launch.shutdown_signals", "cli.commands.registry"):
        monkeypatch.setattr(f"blumfeld.{module}.install_shutdown_handlers", lambda *arguments: None)
    CliRunner().invoke(cli, [command, "-b", f"{HOST}:1", "--port", "0"])
    assert limits == {(3_000, 30_000)}


@pytest.mark.parametrize(("arguments", "login_ms"), [({}, 30_000), ({"timeout_s": 8}, 8_000)])
def test_the_test_kit_has_its_limits(limits, arguments, login_ms):
    with Kafka(f"{HOST}:1", **arguments) as kafka, pytest.raises(NoBroker):
        kafka.topics()
    assert limits == {(5_000, login_ms)}


@pytest.mark.parametrize(
    ("error", "is_slow"), [(TimedOut(), True), (SLOW_TLS, True), (Closed(), False), (LoginFailed("denied"), False)]
)
def test_doctor_suspects_a_slow_link_only_after_a_timeout(broker, monkeypatch, error, is_slow):
    monkeypatch.setattr(NodeClient, "_connect", AsyncMock(side_effect=error))
    findings = []
    doctor = Diagnosis(broker.env, ACCESS, 3.0, findings.append)
    broker.universe.run(doctor._check_authentication(HOST, PORT, "SASL_PLAINTEXT"))
    (login,) = findings
    assert login.found.startswith("does not complete the login" if is_slow else "rejects the client")
    assert ("--timeout" in login.cure) == is_slow

    node = MetadataResponse.Broker(node_id=1, host=HOST, port=PORT)
    advertised = broker.universe.run(doctor._check_broker(broker=node, bootstrap_address="other:1", access=ACCESS))
    assert "the connection failed" in advertised.found
    assert ("--timeout" in advertised.cure) == is_slow
