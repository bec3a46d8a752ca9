"""The states of a program of `run`, and the events that change them.

Invariant: a program has processes exactly in the states of `ALIVE`.

An event that a state's row lacks changes nothing. A start first takes an unraised failure, with `RAISE`.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final


class State(Enum):
    """The state of a program's latest start."""

    RUNNING = auto()
    ENDING = auto()
    """The program runs, but `stop`, `kill` or `wait` expects its exit."""
    STOPPED = auto()
    """The program has not started, or has exited as expected."""
    QUIT = auto()
    """The program has exited by itself with code 0."""
    FAILED = auto()
    """The program has failed, and nothing has raised that failure."""
    RAISED = auto()
    """The program has failed, and every wait raises that failure again."""
    CLOSED = auto()
    """The program's user is done with it, so no test restarts it."""
    CLOSED_FAILED = auto()
    """The program is closed, but the next wait still raises its failure."""


class Event(Enum):
    """Something that a program or its user does."""

    START = auto()
    EXPECT_EXIT = auto()
    """`stop`, `kill` or `wait` begins."""
    GIVE_UP = auto()
    """`wait` ends while the program runs."""
    EXIT = auto()
    """The program exits with code 0."""
    FAIL = auto()
    """The program exits with another code, or turns out not to work after it was ended."""
    ACCEPT = auto()
    """`wait` returns the exit code."""
    RAISE = auto()
    CLOSE = auto()


ALIVE: Final = frozenset({State.RUNNING, State.ENDING})
UNRAISED: Final = frozenset({State.FAILED, State.CLOSED_FAILED})
FAILURES: Final = UNRAISED | {State.RAISED}

_ENDED: Final = {Event.START: State.RUNNING, Event.ACCEPT: State.STOPPED, Event.CLOSE: State.CLOSED}
TRANSITIONS: Final[dict[State, dict[Event, State]]] = {
    State.RUNNING: {Event.EXPECT_EXIT: State.ENDING, Event.EXIT: State.QUIT, Event.FAIL: State.FAILED},
    State.ENDING: {Event.GIVE_UP: State.RUNNING, Event.EXIT: State.STOPPED, Event.FAIL: State.STOPPED},
    State.STOPPED: _ENDED | {Event.FAIL: State.FAILED},
    State.QUIT: _ENDED | {Event.FAIL: State.FAILED},
    State.FAILED: {Event.ACCEPT: State.STOPPED, Event.RAISE: State.RAISED, Event.CLOSE: State.CLOSED_FAILED},
    State.RAISED: _ENDED,
    State.CLOSED: {Event.START: State.RUNNING},
    State.CLOSED_FAILED: {Event.ACCEPT: State.CLOSED, Event.RAISE: State.CLOSED},
}
