"""Notice if a program's consumer and its process do not end together."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from blumfeld.control import client_activity
from blumfeld.env.printable import printable
from blumfeld.testing.helpers.notices import note
from blumfeld.testing.helpers.polling import poll

if TYPE_CHECKING:
    from blumfeld.testing.services.reading import Reading

REJOIN_TIMEOUT_S: Final = 5.0
DISCONNECT_TIMEOUT_S: Final = 5.0
DEAD_CONSUMER: Final = (
    f"its consumer left its group or disconnected, and did not return within {REJOIN_TIMEOUT_S:g} s. If the program is "
    "meant to exit, call wait(). If it stops reading on purpose, mark the test with @pytest.mark.kafka(quiet=0)"
)


def has_dead_consumer(name: str, reading: Reading, is_running: Callable[[], bool]) -> bool:
    """Return whether a running program has no consumer any more, and neither reads again nor exits in time."""
    if not reading.has_left():
        if lost := ", ".join(sorted(reading.lost_groups())):
            note(f"{name} has left its group {printable(lost)}, so one of its consumers may be dead.", "lost group")
        return False
    earlier = {each.id for each in reading.consumer_connections()}

    def has_exited_or_returned() -> bool:
        if not is_running() or not reading.has_left():
            return True
        return any(each.id not in earlier for each in reading.consumer_connections())  # it read between two polls

    return not reading.target.has_faults() and not poll(has_exited_or_returned, REJOIN_TIMEOUT_S)


def wait_for_disconnection(name: str, reading: Reading) -> None:
    """Wait briefly for a consumer that has outlived its program, and remove its members. Add a note if it stays."""
    if not reading.has_detached_consumer():
        return
    if poll(lambda: not reading.has_detached_consumer(), DISCONNECT_TIMEOUT_S):
        client_activity.remove_departed(reading.target.get_controls())
    else:
        note(
            f"the connections of {name} stayed open after its end, so the service still runs and can serve later "
            "tests. Signals reach only the client of a container engine: give `docker run` the options --init and "
            "--name, and end the container with `docker kill` or `docker rm --force`.",
            "surviving consumer",
        )
