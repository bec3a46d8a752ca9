"""The asyncio event loop of one simulated process, running on simulated time and the simulated network.

It keeps asyncio's guarantee that `call_soon` callbacks run one at a time and in order. The seed decides everything that
asyncio leaves open: the order of sockets and timers that become ready together, the time between loop iterations, and
the delay of thread results.

Callbacks, timers, tasks, executors, TCP connections, servers and name resolution are supported. TLS, datagrams,
subprocesses and real file descriptors raise NotImplementedError.
"""

from __future__ import annotations

import asyncio
import contextvars
import socket
import sys
from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from concurrent.futures import Executor
from typing import TYPE_CHECKING, Any, TypeVar
from weakref import WeakKeyDictionary

from blumfeld.env.resolver import UnknownHost
from blumfeld.testing.simulation.handshake import ConnectAttempt
from blumfeld.testing.simulation.names import address_of
from blumfeld.testing.simulation.server import SimulatedServer
from blumfeld.testing.simulation.threads import SimulatedPool

if TYPE_CHECKING:
    from blumfeld.testing.simulation.host import Host
    from blumfeld.testing.simulation.running import RemoteTask
    from blumfeld.testing.simulation.transport import SimulatedTransport

T = TypeVar("T")

ITERATION_DELAY_S = 0.0001
"""The usual maximum delay before a loop iteration."""
STALL_S = 0.02
"""The maximum delay before a loop iteration during a simulated scheduler or garbage collection stall."""
STALL_PROBABILITY = 0.002
"""The probability that a loop iteration is stalled."""
DEFAULT_THREADS = 8


class SimulatedFuture(asyncio.Future[T]):
    """A future that is hashed by sequence number, not memory address, so that sets iterate deterministically."""

    def __init__(self, *, loop: SimulatedLoop) -> None:
        super().__init__(loop=loop)
        self._number = loop.universe.next_number()

    def __hash__(self) -> int:
        return self._number


class SimulatedTask(asyncio.Task[T]):
    """A task that is hashed by sequence number, not memory address, so that sets iterate deterministically."""

    def __init__(
        self, coro: Any, *, loop: SimulatedLoop, context: contextvars.Context | None = None, **kwargs: Any
    ) -> None:
        self._number = loop.universe.next_number()
        self._own_context = contextvars.copy_context() if context is None else context
        super().__init__(coro, loop=loop, context=self._own_context, **kwargs)

    def get_context(self) -> contextvars.Context:
        """Return the task's context, also on Python 3.11."""
        return self._own_context

    def __hash__(self) -> int:
        return self._number


class SimulatedLoop(asyncio.AbstractEventLoop):
    """The event loop of one simulated process, created by `Host.ensure_process`."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.universe = host.universe
        self.has_exited = False
        self.is_paused = False
        self.transports: dict[SimulatedTransport, None] = {}
        """The open connections, which the kernel closes when the process ends."""
        self.running: dict[RemoteTask[Any], None] = {}
        """The unfinished tasks that other processes can await."""
        self.generator_cleanups: set[asyncio.Task[None]] = set()
        """The unfinished tasks that close abandoned asynchronous generators."""
        self._service_tasks: WeakKeyDictionary[asyncio.Future[Any], None] = WeakKeyDictionary()
        """The tasks of a service. asyncio reports a task's exception only once nothing refers to the task."""
        self._ready: deque[asyncio.Handle] = deque()
        self._readable: list[asyncio.Handle] = []
        self._due: list[asyncio.Handle] = []
        self._is_scheduled = False
        self._free_at = 0.0
        self._deferred: list[tuple[Callable[..., object], tuple[Any, ...]]] = []
        self._pools: dict[object, SimulatedPool] = {}
        self._task_factory: Callable[..., asyncio.Future[Any]] | None = None
        self._exception_handler: Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object] | None = None
        self._number = host.number << 8
        self.signal_handlers: dict[int, tuple[Any, ...]] = {}
        """The callback and its arguments for each signal. `Service.stop` calls the SIGTERM handler."""

    # --- Loop iterations ---

    def _schedule_iteration(self) -> None:
        if self._is_scheduled or self.is_paused or self.has_exited:
            return
        self._is_scheduled = True
        universe = self.universe
        random = universe.random.random
        delay = random() * (ITERATION_DELAY_S if random() >= STALL_PROBABILITY else STALL_S)
        universe.at(max(universe.now + universe.spent, self._free_at) + delay, self._run_iteration)

    def _run_iteration(self) -> None:
        """Run one loop iteration: all callbacks that are ready now."""
        if self.has_exited or self.is_paused:
            self._is_scheduled = False
            return
        universe, ready = self.universe, self._ready
        if self._readable or self._due:
            self._poll(universe.random)
        universe.record_event(self._number, len(ready))
        universe.current = self
        asyncio._set_running_loop(self)
        self.own_new_generators()
        for _ in range(len(ready)):
            handle = ready.popleft()
            if not handle._cancelled:
                if universe.trace is not None:
                    universe.trace.append(f"    {handle!r}")
                handle._run()
                if self.has_exited:
                    break  # type: ignore[unreachable]  # a callback can kill its own process
        asyncio._set_running_loop(None)
        universe.current = None
        self._free_at = universe.now + universe.spent
        self._is_scheduled = False
        if ready or self._readable or self._due:
            self._schedule_iteration()
        if self.host.after_turn is not None and not self.has_exited:
            self.host.after_turn()

    def _poll(self, random: Any) -> None:
        """Queue the ready socket and timer callbacks in a random order that the seed determines.

        Real event loops differ in this order, so code must not depend on it.
        """
        readable, self._readable = self._readable, []
        due, self._due = self._due, []
        if len(readable) > 1:
            random.shuffle(readable)
        if due and readable and random.random() < 0.5:
            self._ready += due
            self._ready += readable
        else:
            self._ready += readable
            self._ready += due

    def call_on_io(self, callback: Callable[..., object], *arguments: Any) -> None:
        """Schedule a socket callback for the next loop iteration."""
        if not self.has_exited:
            self._readable.append(asyncio.Handle(callback, arguments, self, _NO_CONTEXT))
            self._schedule_iteration()

    # --- Process life cycle ---

    def end(self) -> None:
        """Terminate the process and discard all of its pending callbacks."""
        self.has_exited = True
        for task in list(self._service_tasks):
            if task._log_traceback:
                self._record_dead_task(task, task._exception)
        self._ready.clear()
        self._readable.clear()
        self._due.clear()
        self._deferred.clear()
        for running in list(self.running):
            running.over()

    def pause(self) -> None:
        """Stop running callbacks until `resume` is called."""
        self.is_paused = True

    def resume(self) -> None:
        """Continue the process and run the work that accumulated while it was paused."""
        self.is_paused = False
        deferred, self._deferred = self._deferred, []
        for callback, arguments in deferred:
            self.universe.after(0.0, callback, *arguments)
        if self._ready or self._readable or self._due:
            self._schedule_iteration()

    def when_resumed(self, callback: Callable[..., object], *arguments: Any) -> None:
        """Schedule a callback to run when this paused process is resumed."""
        self._deferred.append((callback, arguments))

    # --- Callbacks and timers ---

    def time(self) -> float:
        return self.host.clock.monotonic()

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self, context)
        if not self.has_exited:
            self._ready.append(handle)
            if not self._is_scheduled:
                self._schedule_iteration()
        return handle

    call_soon_threadsafe = call_soon  # type: ignore[assignment]

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.TimerHandle:
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(when, callback, args, self, context)
        if not self.has_exited:
            self.universe.at(max(when, self.universe.now), self._on_timer, handle)
        return handle

    def _on_timer(self, handle: asyncio.TimerHandle) -> None:
        if not handle._cancelled and not self.has_exited:
            self._due.append(handle)
            self._schedule_iteration()

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Do nothing, because a cancelled timer is skipped when it becomes due."""

    # --- Futures and tasks ---

    def create_future(self) -> asyncio.Future[Any]:
        return SimulatedFuture(loop=self)

    def create_task(
        self,
        coro: Coroutine[Any, Any, T] | Generator[Any, None, T],
        *,
        name: object = None,
        context: contextvars.Context | None = None,
        **kwargs: Any,
    ) -> asyncio.Task[T]:
        if self._task_factory is not None:
            if context is not None:
                kwargs["context"] = context
            task = self._task_factory(self, coro, **kwargs)
            if name is not None:
                task.set_name(name)  # type: ignore[attr-defined]
        else:
            task = SimulatedTask(coro, loop=self, name=None if name is None else str(name), context=context, **kwargs)
        if self.host._dead_tasks is not None:
            self._service_tasks[task] = None
        if self.has_exited:
            self.universe._abandoned.append(task)  # type: ignore[arg-type]
        return task  # type: ignore[return-value]

    def _record_dead_task(self, task: object, error: BaseException | None) -> None:
        if self.host._dead_tasks is not None and isinstance(task, asyncio.Task) and error is not None:
            name = getattr(task.get_coro(), "__qualname__", task.get_name())
            try:
                shown = repr(error)
            except Exception:  # noqa: BLE001  a note must not fail the test
                shown = type(error).__name__
            self.host._dead_tasks.append(f"{name}() raised {shown:.300}")

    def set_task_factory(self, factory: Callable[..., asyncio.Future[Any]] | None) -> None:
        self._task_factory = factory

    def get_task_factory(self) -> Callable[..., asyncio.Future[Any]] | None:
        return self._task_factory

    # --- Threads ---

    def run_in_executor(  # type: ignore[override]
        self, executor: Executor | None, func: Callable[..., T], *args: Any
    ) -> asyncio.Future[T]:
        """Run a function on a simulated thread pool.

        If `executor` is a real executor, a simulated pool with the same number of threads is used in its place.
        """
        pool = executor if isinstance(executor, SimulatedPool) else self._pools.get(executor)
        if pool is None:
            count = DEFAULT_THREADS if executor is None else getattr(executor, "_max_workers", DEFAULT_THREADS)
            pool = self._pools[executor] = SimulatedPool(self, count, "default")
        return asyncio.wrap_future(pool.submit(func, *args), loop=self)

    def set_default_executor(self, executor: Executor) -> None:
        self._pools[None] = SimulatedPool(self, getattr(executor, "_max_workers", DEFAULT_THREADS), "default")

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:  # noqa: ASYNC109
        pool = self._pools.get(None)
        if pool is not None:
            pool.shutdown()

    # --- Asynchronous generators ---

    def own_new_generators(self) -> None:
        """Make this loop close the asynchronous generators that start from now on, if they are abandoned (PEP 525)."""
        sys.set_asyncgen_hooks(None, self._close_generator)

    def _close_generator(self, generator: AsyncGenerator[Any, Any]) -> None:
        async def aclose() -> None:
            await generator.aclose()

        # A task factory could start the task eagerly, inside whatever code has dropped the generator.
        task = SimulatedTask[None](aclose(), loop=self)
        self.generator_cleanups.add(task)
        task.add_done_callback(self.generator_cleanups.discard)
        if self.has_exited:
            self.universe._abandon_cleanup(task)

    async def shutdown_asyncgens(self) -> None:
        """Wait for the cleanup of the abandoned generators. The others end with the simulation."""
        while self.generator_cleanups:
            await asyncio.wait(self.generator_cleanups)

    # --- The network ---

    async def getaddrinfo(  # type: ignore[override]
        self, host: str | bytes | None, port: int | str | None, **kwargs: Any
    ) -> list[tuple[int, int, int, str, tuple[str, int]]]:
        name = host.decode() if isinstance(host, bytes) else host or "127.0.0.1"
        try:
            address = address_of(self.host, name)
        except UnknownHost as error:
            raise socket.gaierror(socket.EAI_NONAME, str(error)) from None
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", (address, int(port or 0)))]

    async def create_connection(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        host: str | None = None,
        port: int | None = None,
        *,
        ssl: object = None,
        sock: object = None,
        **kwargs: Any,
    ) -> tuple[asyncio.Transport, asyncio.BaseProtocol]:
        if ssl or sock is not None or host is None or port is None:
            raise NotImplementedError(
                "a simulated connection requires a host and a port, and does not support TLS or real sockets"
            )
        self.universe.library.patch_aiokafka()  # aiokafka may have been imported since the run began
        address = (await self.getaddrinfo(host, port))[0][4]
        transport = await ConnectAttempt(self, *address).done()
        protocol = protocol_factory()
        transport.attach(protocol)
        return transport, protocol

    async def create_server(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        host: str | list[str] | None = None,
        port: int | None = None,
        *,
        ssl: object = None,
        sock: object = None,
        start_serving: bool = True,
        **kwargs: Any,
    ) -> SimulatedServer:
        if ssl or sock is not None:
            raise NotImplementedError("a simulated server does not support TLS or real sockets")
        return SimulatedServer(self, protocol_factory, port or self.host.next_port())

    # --- Signals ---

    def add_signal_handler(  # type: ignore[override]
        self, sig: int, callback: Callable[..., object], *args: Any
    ) -> None:
        self.signal_handlers[sig] = (callback, *args)

    def remove_signal_handler(self, sig: int) -> bool:
        return self.signal_handlers.pop(sig, None) is not None

    # --- State and error handling ---

    def get_debug(self) -> bool:
        return False

    def set_debug(self, enabled: bool) -> None:
        """Do nothing, because the simulated loop has no debug mode."""

    def is_running(self) -> bool:
        return not self.has_exited

    def is_closed(self) -> bool:
        return self.has_exited

    def set_exception_handler(
        self, handler: Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object] | None
    ) -> None:
        self._exception_handler = handler

    def get_exception_handler(self) -> Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object] | None:
        return self._exception_handler

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        error = context.get("exception")
        self.universe.fail(f"{self.host.name}: {context.get('message')}{'' if error is None else f': {error!r}'}")

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        error = context.get("exception")
        if self.has_exited:
            return
        self._record_dead_task(context.get("future"), error)
        if error is not None and not isinstance(error, Exception | asyncio.CancelledError):
            self.universe.at(0.0, _raise, error)  # propagate out of `Universe.run`, as for a test timeout
        elif self._exception_handler is not None:
            self._exception_handler(self, context)
        else:
            self.default_exception_handler(context)


def _raise(error: BaseException) -> None:
    raise error


def _unsupported(name: str, reason: str) -> Callable[..., Any]:
    def reject(*_: Any, **__: Any) -> Any:
        raise NotImplementedError(f"{name}: {reason}")

    return reject


_REASONS = {
    "the simulation runs its own event loops": "run_forever run_until_complete stop close",
    "a simulated process has no real sockets, files or pipes": (
        "add_reader add_writer remove_reader remove_writer connect_accepted_socket connect_read_pipe connect_write_pipe"
        " sock_accept sock_connect sock_recv sock_recv_into sock_recvfrom sock_recvfrom_into sock_sendall sock_sendfile"
        " sock_sendto sendfile create_unix_connection create_unix_server"
    ),
    "a simulated process cannot start subprocesses": "subprocess_exec subprocess_shell",
    "only TCP is simulated": "create_datagram_endpoint",
    "TLS is not simulated": "start_tls",
}
for _reason, _names in _REASONS.items():
    for _name in _names.split():
        setattr(SimulatedLoop, _name, _unsupported(_name, _reason))

_NO_CONTEXT = contextvars.Context()
