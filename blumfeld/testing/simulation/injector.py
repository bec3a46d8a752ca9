"""The task behind `World.inject_faults`, and the note for a task that died or injected nothing."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from blumfeld.testing.simulation.cluster import SimulatedNode
from blumfeld.testing.simulation.service import Service

if TYPE_CHECKING:
    from blumfeld.testing.simulation.universe import Universe


@dataclass(slots=True)
class Injector:
    """The arguments and the progress of one call to `World.inject_faults`."""

    universe: Universe
    targets: Sequence[SimulatedNode | Service]
    every_s: float
    for_s: float
    how: Sequence[str]
    _attempts: int = 0
    _injected: int = 0
    _error: str | None = None

    async def run(self) -> None:
        """Inject faults until the task is cancelled."""
        rng = random.Random(f"trouble {self.universe.random.random()}")  # noqa: S311  deterministic by design
        try:
            while True:
                await asyncio.sleep(self.every_s - self.for_s)
                await self._inject(rng.choice(self.targets), rng.choice(self.how), self.for_s * rng.random())
        except Exception as error:
            self._error = repr(error)
            raise

    async def _inject(self, target: SimulatedNode | Service, kind: str, down_s: float) -> None:
        self._attempts += 1
        if target.is_up:
            if kind == "pause":
                self.universe.log(f"pauses {target.host.name} for {down_s:.1f} s")
                target.host.pause()
            else:
                getattr(target, kind)()
            self._injected += 1
        await asyncio.sleep(down_s)
        if kind == "pause":
            target.host.resume()
        elif not target.is_up:
            target.start()
        await asyncio.sleep(self.for_s - down_s)

    def note(self) -> str | None:
        """Return the note for an injector that died or injected nothing, or None."""
        if not self._injected:
            return f"not exercised: inject_faults injected no fault, because {self._cause_and_fix()}."
        if self._error:
            return (
                f"not exercised to the end: inject_faults died after {self._injected} fault(s), because "
                f"{self._cause_and_fix()}."
            )
        return None

    def _cause_and_fix(self) -> str:
        if mistake := _find_wrong_argument(self.targets, self.how):
            return mistake
        if self._error:
            return (
                f"it raised {self._error}. If a broker was still starting or stopping, raise every_s, and let nothing "
                "else stop or start that broker"
            )
        if self._attempts:
            return "the chosen target was down each time. Keep the targets running"
        return (
            f"the test ended or called stop_faults before the first fault, which comes after "
            f"{self.every_s - self.for_s:g} simulated seconds. Run the test for longer, or lower every_s and for_s"
        )


def _find_wrong_argument(targets: Sequence[object], how: object) -> str | None:
    if wrong := [target for target in targets if not isinstance(target, SimulatedNode | Service)]:
        return (
            f"a target has the type {type(wrong[0]).__name__}. Pass each broker or service as its own argument, "
            "as in inject_faults(world.brokers[1], *world.services.values())"
        )
    if not (isinstance(how, Sequence) and how):
        return '`how` is empty or is not a list. Pass a list, such as how=["kill"]'
    return None
