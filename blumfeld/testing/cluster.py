"""Broker processes under a test's control: started, waited for, killed, paused, restarted, stopped.

Every broker is `blumfeld up` in a process of its own, on free ports of the loopback interface. They end with this
process, however it ends.
"""

from __future__ import annotations

import os
import shutil
import signal
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from blumfeld.config.tables.own import as_version_setting
from blumfeld.launch.kept_settings import (
    CONTROL_PORT,
    Kept,
    Settings,
    of_cluster,
    remaining_overrides,
    restored_on_failure,
)
from blumfeld.launch.plan import PLAN_FILE, Plan, is_guarded, is_home
from blumfeld.launch.process import BrokerProcess
from blumfeld.testing import arguments
from blumfeld.testing.arguments import Configs, Seconds
from blumfeld.testing.clients import Clients
from blumfeld.testing.environment import environment_of
from blumfeld.testing.kafka import DEFAULT_TIMEOUT_S, Kafka
from blumfeld.testing.names import unique_name

if TYPE_CHECKING:
    from blumfeld.launch.ready import ReadyBroker
    from blumfeld.launch.security.certificates import Fault as TlsFault
    from blumfeld.launch.security.cluster_security import Guard
    from blumfeld.launch.security.token_issuer import Issuer
    from blumfeld.launch.seed.seed_file import Given, Seed
    from blumfeld.testing.clock import Clock
    from blumfeld.testing.controlling import Control
    from blumfeld.testing.disk import Disk
    from blumfeld.testing.faults import Fault
    from blumfeld.testing.requests import Request
    from blumfeld.testing.undoing import Undoing

START_TIMEOUT_S = 60.0
DAY_S = 86_400.0
_OVERLOOKING: dict[TlsFault | None, dict[str, str]] = {
    "expired": {"blumfeld.tls.check.dates": "false"},
    "wrong host": {"ssl.endpoint.identification.algorithm": ""},
}
"""What `Cluster.kafka` is told, so that it works where others should not."""


def _read_seed(given: Given) -> Seed:
    from blumfeld.launch.seed.seed_file import read_seed

    return read_seed(given)


class BrokerHandle:
    """One broker process of a cluster."""

    def __init__(
        self, node_id: int, process: BrokerProcess, environment: Callable[[], Mapping[str, str]] | None = None
    ) -> None:
        self.id = node_id
        self.process = process
        self._environment = environment
        self.is_paused = False
        """Since `pause`."""
        self._ready: ReadyBroker | None = None
        self._control: str | None = None
        self._metrics: str | None = None

    def start(self) -> None:
        """Start the process; `wait_ready` says when it serves."""
        self.process.start(self._environment() if self._environment else None)
        self.is_paused = False

    def wait_ready(self, timeout_s: float = START_TIMEOUT_S) -> None:
        """Return when produce and group join work. Raises `StartFailed` with the end of the log."""
        ready = self.process.wait_ready(timeout_s)
        self._ready = ready.brokers[0]
        self._control = ready.control.get(str(self.id))
        self._metrics = ready.metrics.get(str(self.id))

    @property
    def pid(self) -> int:
        return self.process.pid

    @property
    def host(self) -> str:
        return self._served().host

    @property
    def port(self) -> int:
        return self._served().port

    def _served(self) -> ReadyBroker:
        if self._ready is None:
            raise RuntimeError(f"broker {self.id} has not served yet: wait_ready() waits for that")
        return self._ready

    @property
    def control(self) -> Control:
        """What can be asked of it besides Kafka's protocol: faults and more."""
        from blumfeld.testing.controlling import Control

        self._served()
        return Control(self._control, f"broker {self.id}", lambda: self.is_paused)

    @property
    def metrics(self) -> str | None:
        """The URL at which its metrics are read, where `config` has `blumfeld.metrics.port`."""
        self._served()
        return self._metrics

    @property
    def disk(self) -> Disk:
        """Its disk, which can be full or fail."""
        from blumfeld.testing.disk import Disk

        return Disk(self)

    @property
    def is_running(self) -> bool:
        return self.process.is_running

    def kill(self) -> None:
        """`kill -9`."""
        self.process.kill()

    def stop(self, timeout_s: float = 30.0) -> int:
        """Stop cleanly; returns the exit code."""
        return self.process.stop(timeout_s)

    def restart(self) -> None:
        """Start again after `kill` or `stop` (stopping first if it still runs) and wait until it serves."""
        if self.is_running:
            self.stop()
        self.start()
        self.wait_ready()

    def pause(self) -> None:
        """Stop the process in its tracks (SIGSTOP); the network sees nothing."""
        self.process.signal(signal.SIGSTOP)
        self.is_paused = self.is_running

    def resume(self) -> None:
        """Go on after `pause`."""
        self.process.signal(signal.SIGCONT)
        self.is_paused = False

    @property
    def logs(self) -> str:
        """The end of what the broker wrote."""
        return self.process.tail(200)


class Brokers(dict[int, BrokerHandle]):
    """The brokers of a cluster by id; one that is not there is refused with those that are."""

    def __missing__(self, node_id: object) -> BrokerHandle:
        there = f"brokers by id are {', '.join(map(str, self))}" if self else "the cluster was not started"
        raise KeyError(f"no broker {node_id!r}: {there}")


class Cluster:
    """Brokers of one cluster: `with Cluster(brokers=3) as cluster: cluster.kafka.topic("orders")`.

    Args:
        brokers: how many.
        data: directory to keep data in; None: in memory where there is one broker, else a temporary directory.
            It keeps its profile, `config` and properties file for later starts.
        profile: `test`, `dev`, `durable` or `none`; None: the one that `data` keeps, or `test`.
        config: broker properties by Kafka's names, for all brokers; numbers, booleans, lists and paths are fine.
        port: port of the first broker, the next ones follow; 0: free ones.
        timeout_s: how long calls retry and waiting waits.
        user: who may log in, as `name:password`, or several of them; clients have to. `clients` says how.
        sasl: by which mechanism: `SCRAM-SHA-512`, `SCRAM-SHA-256` or `PLAIN`; or `OAUTHBEARER`, where the user needs no
            password: clients get tokens, and `clients.token(name)` gives one.
        seed: what a new cluster begins with, a file or a mapping: `{"topics": {"orders": {"records": ["a tea"]}}}`.
        requests: True: `requests()` tells all that clients have asked since the start.
        tls: True: clients speak TLS. `expired` or `wrong host`: with a certificate that they should refuse.
        as_version: offer clients only the API versions and features of this Apache Kafka release, such as `"3.9"`.
    """

    def __init__(
        self,
        brokers: int = 1,
        *,
        data: str | os.PathLike[str] | None = None,
        profile: str | None = None,
        config: Configs | None = None,
        port: int = 0,
        timeout_s: Seconds = DEFAULT_TIMEOUT_S,
        user: str | Sequence[str] | None = None,
        sasl: str | None = None,
        tls: bool | TlsFault = False,
        requests: bool = False,
        seed: Given | None = None,
        as_version: str | None = None,
    ) -> None:
        if arguments.number("brokers", brokers) < 1:
            raise ValueError(f"brokers: at least 1, not {brokers}")
        settings = tuple(f"{name}={value}" for name, value in arguments.configs(config).items())
        if as_version is not None:
            settings = (*settings, as_version_setting(str(as_version)))
        self._timeout_s = arguments.seconds("timeout_s", timeout_s)
        self._seed = None if seed is None else _read_seed(seed)
        directory = None if data is None else os.fspath(data)
        self._scratch = os.path.join(tempfile.gettempdir(), unique_name("blumfeld"))
        """Made by `start`, gone after `stop`."""
        if directory is None and brokers > 1:
            directory = os.path.join(self._scratch, "data")
        self._changes = Settings(profile, None, settings)
        before = Plan.load(os.path.join(directory, PLAN_FILE)) if directory is not None and is_home(directory) else None
        # Brokers of a test listen on the plan's ports. The addresses of `up --brokers N` stay kept for that command.
        addresses = () if before is None else before.address_settings
        kept = Settings() if before is None else of_cluster(replace(before, address_settings=()))
        kept.check_config_file(directory or "")
        merged = kept.then(self._changes)
        if profile is None and merged.profile not in (None, "test"):  # faults and the clock need a control port
            merged = merged._replace(values=(f"{CONTROL_PORT}=0", *merged.values))
        self._plan = Plan.make(
            brokers=brokers,
            port=arguments.number("port", port),
            data=directory,
            profile=merged.profile or "test",
            settings=merged.values,
        )
        self._plan = replace(
            self._plan, config_file=merged.config_file or None, address_settings=addresses, is_temporary=data is None
        )
        self._fault = arguments.tls_fault(tls)
        self._issuer: Issuer | None = None
        self._is_issuing = False
        self._guard = self._guarded(directory, user, sasl, tls=bool(tls))
        if self._seed is not None and self._seed.acls and not (self._guard and self._guard.mechanisms):
            raise ValueError("seed: ACLs need clients that log in: give it users, too, or user='alice:secret'")
        if self._guard is not None:
            self._plan = replace(self._plan, guard=self._guard.directory)
        self._plan_file = os.path.join(directory or self._scratch, PLAN_FILE)
        self.brokers: dict[int, BrokerHandle] = Brokers()
        self._kafka: Kafka | None = None
        self._logs_requests = requests
        self._has_started = False

    def start(self) -> Cluster:
        """Start the brokers that do not run, let those go on that are paused, and return when all serve."""
        home = None if self._has_started else os.path.dirname(self._plan_file)
        with restored_on_failure(self._plan, home, Exception):
            self._start()
        self._has_started = True
        return self

    def _start(self) -> None:
        try:
            os.makedirs(self._scratch, mode=0o700, exist_ok=True)
            if self._issuer is not None and not self._is_issuing:
                self._issuer.__enter__()
                self._is_issuing = True
            if self._guard is not None:
                self._guard.save()
            if not self._has_started or not os.path.exists(self._plan_file):
                self._plan.save(self._plan_file)
                Kept(self._changes, remaining_overrides(self._plan, self._changes)).save()
            self.brokers = self.brokers or Brokers((node.id, self._handle(node.id)) for node in self._plan.nodes)
            self.resume()
            stopped = [broker for broker in self.brokers.values() if not broker.is_running]
            for broker in stopped:
                broker.start()
            for broker in stopped:
                broker.wait_ready()
            if self._seed is not None and stopped:
                self._plant(self._seed)
            if self._logs_requests and stopped:
                self.forget_requests()
        except BaseException:
            self.stop()
            raise

    def _guarded(
        self, data: str | None, user: str | Sequence[str] | None, sasl: str | None, *, tls: bool
    ) -> Guard | None:
        """What clients have to show: as these arguments say, and as they had to the last time."""
        seed = self._seed
        if seed is not None and seed.users and user is None:
            user = [":".join(each) for each in seed.users.items()]
        if user is None and sasl is None and not tls and not is_guarded(data):
            return None
        from blumfeld.launch.security.cluster_security import Guard
        from blumfeld.launch.security.security_setup import put_up
        from blumfeld.launch.security.users import read_users

        guard = Guard.beside(data or self._scratch)
        has_tokens = str(sasl).upper() == arguments.BEARER
        logs_in = not has_tokens and (user is not None or sasl is not None)
        self._issuer = put_up(
            guard,
            data,
            users=read_users(arguments.users(user, sasl), lambda name: "") if logs_in else {},
            mechanism=None if has_tokens or sasl is None else sasl.upper(),
            oauth=has_tokens,
            client=arguments.bearer(user) if has_tokens else "alice",
            tls=tls,
            fault=self._fault,
            acls=() if seed is None else seed.acls,
            seed=seed,
        )
        return guard

    def _plant(self, seed: Seed) -> None:
        """Put there what is missing of it."""
        with Kafka(self.bootstrap_servers, timeout_s=self._timeout_s, security=self._security()) as kafka:
            kafka.seed(seed)

    def _security(self) -> dict[str, str]:
        """How a test's own requests get in, whatever clients may do."""
        if self._guard is not None and "blumfeld.create.acls" in self._guard.nodes:
            from blumfeld.launch.seed.seed_file import properties_of_planter

            return {**properties_of_planter(self._guard, DAY_S), **_OVERLOOKING.get(self._fault, {})}
        return {**(self.clients.security or {}), **_OVERLOOKING.get(self._fault, {})}

    def _handle(self, node_id: int) -> BrokerHandle:
        process = BrokerProcess(
            ["up", "--plan", self._plan_file, "--node", str(node_id)],
            ready_file=os.path.join(self._scratch, f"{node_id}.ready"),
            log_file=os.path.join(self._scratch, f"{node_id}.log"),
            scratch=self._scratch,
        )
        return BrokerHandle(node_id, process, lambda: environment_of(self._plan))

    def stop(self) -> None:
        """Stop all brokers, cleanly where their data stay, and remove what they left in temporary directories."""
        if self._kafka is not None:
            self._kafka.close()
            self._kafka = None
        for broker in self.brokers.values():
            broker.process.signal(signal.SIGCONT)
            broker.process.signal(signal.SIGKILL if self._plan.is_temporary else signal.SIGTERM)
        for broker in self.brokers.values():
            broker.process.wait(20.0)
        if self._issuer is not None and self._is_issuing:
            self._issuer.__exit__()
            self._is_issuing = False
        shutil.rmtree(self._scratch, ignore_errors=True)

    def __enter__(self) -> Cluster:
        return self.start()

    def __exit__(self, *exc: object) -> None:
        self.stop()

    def kill(self) -> None:
        """`kill -9` of every broker; `brokers[2].kill()` kills one."""
        for broker in self.brokers.values():
            broker.kill()

    def restart(self) -> None:
        """Start every broker again, those that run after a clean stop, and return when all serve."""
        for broker in self.brokers.values():
            broker.process.signal(signal.SIGCONT)
            broker.process.signal(signal.SIGTERM)
        for broker in self.brokers.values():
            broker.stop()
        self.start()

    def pause(self) -> None:
        """Stop every broker in its tracks (SIGSTOP)."""
        for broker in self.brokers.values():
            broker.pause()

    def resume(self) -> None:
        """Go on after `pause`."""
        for broker in self.brokers.values():
            broker.resume()

    @property
    def is_running(self) -> bool:
        """Whether every broker's process runs."""
        return bool(self.brokers) and all(broker.is_running for broker in self.brokers.values())

    @property
    def logs(self) -> str:
        """The end of what the brokers wrote, one after the other."""
        return "\n".join(broker.logs for broker in self.brokers.values())

    @property
    def bootstrap_servers(self) -> str:
        """All brokers, comma-separated."""
        return ",".join(f"{b.host}:{b.port}" for b in self._started().values())

    @property
    def clients(self) -> Clients:
        """Settings for clients of every library, with all that it takes to get in."""
        return Clients(self.bootstrap_servers, self._guard)

    @property
    def kafka(self) -> Kafka:
        """Topics, records, groups and waiting."""
        if self._kafka is None:
            self._kafka = Kafka(self.bootstrap_servers, timeout_s=self._timeout_s, security=self._security())
            self._kafka._controlled = self
        return self._kafka

    @property
    def broker(self) -> BrokerHandle:
        """The only broker, or the first."""
        return next(iter(self._started().values()))

    def control(self, node_id: int | None = None) -> Control:
        """The control port of a broker, the first one unless told otherwise."""
        return (self.broker if node_id is None else self._started()[node_id]).control

    def fault(self, api: str | Sequence[str] = "", *, broker: int | None = None, **what: Any) -> Fault:
        """Have clients' requests meet a fault until the end of its `with` block, or of the test.

            with cluster.fault("produce", error="NOT_LEADER_OR_FOLLOWER", topic="orders", times=2): …

        Args:
            api: one or several by name; all if none is given.
            broker: the only one that has it; each counts by itself.
            what: `error` (with `applied=True` it is done all the same), or `drop` or `close` of the "request" or the
                "reply"; `delay`, `throttle` in seconds. Whose: `topic`, `partition`, `client_id`. When: `after`,
                `times`, `nth`, `probability` and its `seed`.
        """
        from blumfeld.testing.faults import add

        return add(self, api, broker, what)

    def faults(self) -> list[dict[str, Any]]:
        """The faults that clients meet now, with the broker that has each, and how often it has happened."""
        from blumfeld.testing.faults import listed

        return listed(self)

    def reset(self) -> None:
        """Have no topics, groups, transactions and configs any more. Clients stay connected."""
        from blumfeld.testing.states import reset

        reset(self._controls())

    def snapshot(self, name: str = "snapshot") -> str:
        """Have the brokers remember topics, records, groups' positions, transactions, configs and ACLs."""
        from blumfeld.testing.states import save

        save(self._controls(), name)
        return name

    def restore(self, name: str = "snapshot") -> None:
        """Have again what `snapshot` saved. Clients stay connected, members of groups join anew."""
        from blumfeld.testing.states import restore

        restore(self._controls(), name)

    def _controls(self) -> list[Control]:
        return [broker.control for broker in self._started().values()]

    @property
    def clock(self) -> Clock:
        """The brokers' clock: `freeze()`, `advance(seconds=45)`, `resume()`."""
        from blumfeld.testing.clock import Clock

        return Clock(self)

    def requests(
        self, *, client_id: str | None = None, api: str | Sequence[str] = "", topic: str | None = None
    ) -> list[Request]:
        """What clients have asked the brokers since this was called first, or `Cluster(requests=True)` began; of the
        fixtures' clusters, since the test began."""
        from blumfeld.testing.requests import listed

        self._logs_requests = True
        return listed(self, client_id=client_id, api=api, topic=topic)

    def forget_requests(self) -> None:
        """Have `requests()` begin now."""
        from blumfeld.testing.requests import forget

        self._logs_requests = True
        forget(self)

    def cut(self, one: int, other: int, *, one_way: bool = False) -> Undoing:
        """Cut two brokers off each other, until the end of its `with` block or of the test. Clients reach both.

        What they send arrives when that ends, if they wait so long. `one_way`: only what `one` sends is lost.
        """
        from blumfeld.testing import troubles

        return troubles.cut(self, one, other, one_way=one_way)

    def isolate(self, broker: int) -> Undoing:
        """Cut a broker off all others, as `cut` does."""
        from blumfeld.testing import troubles

        return troubles.isolate(self, broker)

    def delay(self, one: int, other: int, seconds: Seconds) -> Undoing:
        """Have each request between two brokers take so much longer."""
        from blumfeld.testing import troubles

        return troubles.delay(self, one, other, seconds)

    def hold_isr(self, topic: str, partition: int, isr: Sequence[int]) -> Undoing:
        """Have only these brokers in sync, the leader among them, until the end of its `with` block or of the test."""
        from blumfeld.testing import troubles

        return troubles.hold_isr(self, topic, partition, isr)

    def move_leader(self, topic: str, partition: int = 0, *, to: int) -> Undoing:
        """Have another replica lead, one that is in sync; the one before leads again at the end."""
        from blumfeld.testing import troubles

        return troubles.move_leader(self, topic, partition, to)

    def troubles(self) -> list[dict[str, Any]]:
        """What is broken inside the cluster now, by `cut` and its like."""
        from blumfeld.testing import troubles

        return troubles.listed(self)

    @property
    def active_controller(self) -> int | None:
        """The broker whose controller decides for the cluster now, as a majority knows it; None: they elect one."""
        from blumfeld.testing import troubles

        return troubles.active_controller(self)

    def _started(self) -> dict[int, BrokerHandle]:
        if not self.brokers:
            raise RuntimeError("not started: write `with Cluster() as cluster:`, or call start()")
        return self.brokers
