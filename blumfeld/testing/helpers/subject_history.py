"""Note if a test produces unencoded data because a subject that it may rely on has been removed.

A serializer registers its schema once, so a subject stays away after a cleanup, a reset or an empty restart. The
history learns of subjects only from requests that the test kit makes anyway.
"""

from __future__ import annotations

from weakref import WeakValueDictionary

from blumfeld.testing.helpers import notices
from blumfeld.testing.helpers.owners import Owner, owners

_by_url: WeakValueDictionary[str, SubjectHistory] = WeakValueDictionary()


def history_of(url: str) -> SubjectHistory:
    """Return the history that all clients of a registry share. It lasts as long as one of them keeps it."""
    return _by_url.setdefault(url, SubjectHistory())


class SubjectHistory:
    """The subjects that one registry has had."""

    def __init__(self) -> None:
        self._shared: set[str] = set()
        """The subjects that any test may rely on."""
        self._private: dict[str, Owner] = {}
        """The subjects that a test has registered for itself, with that test."""

    def on_registered(self, subject: str) -> None:
        """Record a subject that the current test or shared fixture has registered through the test kit."""
        if owners.is_in_test:
            self._private[subject] = owners.current
        else:
            self._shared.add(subject)

    def on_found(self, subject: str) -> None:
        """Record that a subject exists."""
        if subject not in self._private:
            self._shared.add(subject)

    def on_listed(self, subjects: set[str]) -> None:
        """Record that exactly these subjects exist."""
        self._shared |= subjects - self._private.keys()
        for subject in self._private.keys() - subjects:  # a serializer may be the next to register it
            del self._private[subject]

    def on_deleted(self, subject: str) -> None:
        """Record that a subject was deleted on purpose."""
        self._shared.discard(subject)
        self._private.pop(subject, None)

    def note_if_removed(self, topic: str, subject: str) -> None:
        """Check a subject that `produce` has not found."""
        if subject in self._shared or self._private.get(subject) is owners.current:
            notices.note(
                f"it produced plain JSON or text to {topic}, because a cleanup, reset or restart had removed the "
                f"subject {subject}, so the service may have skipped its input. Call kafka_registry.register in each "
                "test, or pass bytes if that is intended.",
                f"removed subject {subject}",
            )
