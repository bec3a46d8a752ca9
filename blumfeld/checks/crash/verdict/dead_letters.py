"""Find the inputs that a service has set aside instead of handling them.

Invariant: a dead letter accounts only for the inputs that it mentions.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable
from typing import Final

from blumfeld.checks.crash.verdict.content import Content, has_rows, number
from blumfeld.checks.crash.verdict.expectation import Difference, Expectation
from blumfeld.checks.crash.verdict.record import RunRecord

_DEAD: Final = re.compile(r"dead|dlq|dlt", re.IGNORECASE)
_FAILURE: Final = re.compile(r"dead|dlq|dlt|error|exception|fail|invalid|park|poison|quarantin|reject", re.IGNORECASE)


class DeadLetters:
    """The unexpected effects of a run, by what they say about the inputs. Each mapping gives an input's place.

    Attributes:
        certain: The inputs with a dead letter, or with a status that records a failure.
        possible: The inputs with a new or changed effect that may be either a dead letter or unfinished work.
        retried: The inputs in a topic that the service itself consumes. It must still handle them.
        anonymous: The number of additional effects in each place that mention no input.
    """

    def __init__(self, expectation: Expectation, record: RunRecord, differences: Iterable[Difference]) -> None:
        self._expectation, self._record = expectation, record
        self.certain: dict[int, str] = {}
        self.possible: dict[int, str] = {}
        self.retried: dict[int, str] = {}
        self.anonymous: Counter[str] = Counter()
        for difference in differences:
            cell, nameless = difference.cell, 0
            for content in difference.unexpected:
                mentioned = expectation.ownership.mentioned(content)
                nameless += not mentioned
                if not mentioned and record.has_errors and not record.excused and not difference.clean:
                    self.possible |= dict.fromkeys(expectation.ownership.possibly_mentioned(content), cell.place)
                if not expectation.is_initial(cell, content):
                    self._mapping_for(difference, content).update(dict.fromkeys(mentioned, cell.place))
            if cell.owner is None:
                self.anonymous[cell.place] = max(nameless + len(difference.repeated) - len(difference.absent), 0)

    def _mapping_for(self, difference: Difference, content: Content) -> dict[int, str]:
        """Return the mapping to which an unexpected effect adds its inputs, or an unused one."""
        place, has_errors = content.place, self._record.has_errors
        # Some frameworks also consume their dead letter topic, to log its records.
        if place in self._record.consumed and not _DEAD.search(place):
            if difference.clean:
                return {}
            return self.possible if _FAILURE.search(place) and "retry" not in place.lower() else self.retried
        is_new_place = not difference.clean or difference.cell.owner is None
        usual = {value for clean in difference.clean for value in clean.fields.values()}
        news = set(self._expectation.compared(difference.cell, content).values()) - usual
        is_failure = any(map(_FAILURE.search, [place, *news] if is_new_place else news))
        if is_failure and (has_errors or difference.shortage < 0):
            return self.certain
        if is_new_place and not has_rows(place):
            return self.certain if has_errors else self.possible
        is_total = difference.cell.is_shared and not is_new_place and all(number(value) is not None for value in news)
        return self.possible if has_errors and not is_total else {}
