"""An application under test, running on its own simulated host across restarts."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from blumfeld.testing.simulation.running import ProcessEnded

if TYPE_CHECKING:
    from blumfeld.testing.simulation.host import Host
    from blumfeld.testing.simulation.running import RemoteTask

GENERATOR_CLEANUP_S = 30.0
"""The longest time that an exit waits for the cleanup of generators. Other tasks could keep abandoning new ones."""


class Service:
    """A supervised application on a simulated host, as returned by `World.start`.

    Args:
        host: The host to run on.
        main: Creates the main coroutine for each new process.
        restart_after_s: The delay before restarting a process that failed or was killed, or None not to restart it.
        give_up: Called with the exception if a process fails and is not restarted.
    """

    def __init__(
        self,
        host: Host,
        main: Callable[[], Coroutine[Any, Any, object]],
        restart_after_s: float | None,
        give_up: Callable[[BaseException], object],
    ) -> None:
        self.host = host
        host._dead_tasks = []
        self.starts = 0
        """The number of times that the service has been started."""
        self._main = main
        self._restart_after_s = restart_after_s
        self._give_up = give_up
        self._process: RemoteTask[None] | None = None

    @property
    def is_up(self) -> bool:
        """Whether the service's process is running."""
        return self._process is not None and not self._process.done()

    def start(self) -> None:
        """Start a new process unless one is already running."""
        if not self.is_up:
            self.starts += 1
            self._log("starts")
            self._process = self.host.run(self._run())

    async def _run(self) -> None:
        """Run the service's main coroutine, and end its simulated process when the coroutine finishes.

        After a failure, the service is restarted if `restart_after_s` is set. Otherwise `give_up` is called.
        """
        loop = self.host.ensure_process()
        universe, restarts = self.host.universe, self._restart_after_s is not None
        try:
            await self._main()
            self._log("has exited")
            restarts = False
        except asyncio.CancelledError:
            self._log("has stopped")
            restarts = False
        except BaseException as error:  # fails the simulated process, not the test
            if universe._is_closed:
                raise
            self._log(f"fails: {error!r}")
            if not restarts or not isinstance(error, Exception):
                self._give_up(error)
        if loop.generator_cleanups and not loop.has_exited:
            with suppress(asyncio.CancelledError, TimeoutError):
                async with asyncio.timeout(GENERATOR_CLEANUP_S):
                    await loop.shutdown_asyncgens()  # as `asyncio.run` does
        universe.after(0.0, self._exit, self._process, restarts)

    def _exit(self, process: RemoteTask[None], restarts: bool) -> None:
        """End the service's process, including its tasks and connections, and schedule a restart if requested."""
        if self._process is process and self.host.loop is not None:
            self.host.kill()
            if restarts:
                self._restart()

    async def stop(self) -> None:
        """Stop the service cleanly and wait for it to exit.

        The service's SIGTERM handler is called if it has one. Otherwise its main coroutine is cancelled.
        """
        process = self._process
        if process is None or process.done():
            return
        handler = self.host.ensure_process().signal_handlers.get(signal.SIGTERM)
        if handler is None:
            process.cancel()
        else:
            self.host.ensure_process().call_soon(*handler)
        with suppress(ProcessEnded, asyncio.CancelledError):
            await process

    def kill(self) -> None:
        """Kill the process immediately, as SIGKILL does. It restarts if `restart_after_s` is set."""
        self._log("is killed")
        self.host.kill()
        self._restart()

    def cut_power(self) -> None:
        """Cut the host's power without notifying its peers. The service restarts if `restart_after_s` is set."""
        self._log("loses power")
        self.host.cut_power()
        self._restart()

    def _restart(self) -> None:
        if self._restart_after_s is not None:
            self.host.universe.after(self._restart_after_s, self.start)

    def _log(self, message: str) -> None:
        self.host.universe.log(message, who=self.host.name)
