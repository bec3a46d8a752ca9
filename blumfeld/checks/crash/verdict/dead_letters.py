"""Find the inputs that a service has set aside instead of handling them.

This is step 1 of the verdict (see `judge.py`). Each unexpected effect is classified by these rules:

- `is_earlier_state`: The effect is as it was before the input. It is no dead letter. Example: the row of `ana` is as
  her previous order left it.
- `_is_retry`: The effect is in a topic that the service consumes. It is a retry, which excuses no loss. Example: `o-6`
  is in `deadline-retry`.
- `_may_be_dead_letter_topic`: The effect is in a consumed topic whose name has a word that ends in a failure, such as
  `errors`, `failed`, `parked` or `dead`, and announces no further retry. It is a retry and a possible dead letter, so a
  missing effect is not checked. Example: `o-6` is in `orders-errors`, which the service may only log.
- `is_dead_letter_topic`: The effect is in a topic whose name has `dlq` or `deadletter`, the whole word `dead`, or `dlt`
  at either end of a word. It is a dead letter, even if it is consumed or the run has no errors. Example: `o-6` is in
  `ordersdlq`.
- `_is_dead_letter`: The effect follows an error, in a place where the input usually has no effect. It is a dead letter,
  except in `--probe` and in a table from which the first clean run deletes rows. Example: `o-6` is in the topic or
  table `later`.
- `_states_failure`: The effect follows an error or is additional, and has a new value such as `failed`, `error` or
  `rejected`. It is a dead letter after an error, and otherwise a possible one. Example: the row of `o-6` says `FAILED`,
  not `paid`.
- `_may_record_error`: The effect follows an error otherwise, or is a record in an unusual place. It is a possible dead
  letter. Example: the row of `o-6` says `pending`, or stays in an outbox.

A shared cell is a possible dead letter only if it has words that neither its inputs nor its clean states have. A total
that is too low therefore records no error.

Invariants:
- A dead letter accounts only for the inputs that it mentions.
- Only the usual names of dead letter topics excuse a missing effect. A value such as `failed` needs an error too.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable
from typing import Final

from blumfeld.checks.crash.verdict.content import PROBE, Content, has_rows, is_topic
from blumfeld.checks.crash.verdict.expectation import Difference
from blumfeld.checks.crash.verdict.outcome import Evidence
from blumfeld.checks.crash.verdict.record import RunRecord

_WORD: Final = re.compile(r"[A-Z]+(?![a-z])|[^\W\d_][^\W\d_A-Z]*")
_DEAD_LETTER: Final = re.compile(r"dlqs?|dlts?|dead(letter(s|ed|queue|topic)?)?")
_DEAD_LETTER_TOPIC: Final = re.compile(rf"{_DEAD_LETTER.pattern}|.*(dlq|deadletter).*|.*dlts?|dlt.*")
_FAILURE: Final = re.compile(
    rf"{_DEAD_LETTER.pattern}|invalid|parked|(error|exception|fail|poison|quarantin|reject)(e|ed|ing|ion|ure)?s?"
)
_FAILURE_TOPIC: Final = re.compile(rf".*({_FAILURE.pattern})|parking(lot)?")
_RETRY: Final = re.compile(r"retry|retrie[sd]|reprocess")
_NO_MORE_RETRIES: Final = re.compile(r"exhaust|exceed|no[nt]?.?retr")


def words(texts: Iterable[str]) -> set[str]:
    """Return the words of some texts in lower case, without numbers. `ordersDLQ-2` has `orders` and `dlq`."""
    return {word.lower() for text in texts for word in _WORD.findall(text)}


def is_dead_letter_topic(place: str) -> bool:
    """Return whether a topic has one of the usual names. `orders.dead` has, and `deadline-retry` has not."""
    return is_topic(place) and any(map(_DEAD_LETTER_TOPIC.fullmatch, words([place])))


def _may_be_dead_letter_topic(topic: str) -> bool:
    """Return whether a name such as `orders-errors` leaves open whether a consumer must retry or only log a record."""
    is_for_retries = _RETRY.search(topic.lower()) and not _NO_MORE_RETRIES.search(topic.lower())
    return not is_for_retries and any(map(_FAILURE_TOPIC.fullmatch, words([topic])))


class DeadLetters:
    """The unexpected effects of a run, by what they say about the inputs. Each mapping gives an input's place.

    Attributes:
        certain: The inputs with a dead letter, or with a status that records a failure.
        possible: The inputs with a new or changed effect that may be either a dead letter or unfinished work.
        retried: The inputs in a topic that the service itself consumes. It must still handle them.
        anonymous: The number of additional effects in each place that mention no input.
    """

    def __init__(self, evidence: Evidence, record: RunRecord, differences: Iterable[Difference]) -> None:
        self._evidence, self._record = evidence, record
        self.certain: dict[int, str] = {}
        self.possible: dict[int, str] = {}
        self.retried: dict[int, str] = {}
        self.anonymous: Counter[str] = Counter()
        ownership = evidence.expectation.ownership
        for difference in differences:
            cell, nameless = difference.cell, 0
            for content in difference.unexpected:
                mentioned = ownership.mentioned(content)
                nameless += not mentioned
                if not mentioned and record.has_errors and not record.excused and not difference.clean:
                    self.possible |= dict.fromkeys(ownership.possibly_mentioned(content), cell.place)
                if not evidence.is_earlier_state(cell, content):
                    self._mapping_for(difference, content).update(dict.fromkeys(mentioned, cell.place))
                if self._is_retry(content) and not difference.clean and _may_be_dead_letter_topic(cell.place):
                    self.possible |= dict.fromkeys(mentioned, cell.place)
            if cell.owner is None:
                self.anonymous[cell.place] = max(nameless + len(difference.repeated) - len(difference.absent), 0)

    def places(self, inputs: Iterable[int]) -> list[str]:
        """Return the place of the dead letter of each of these inputs that has one."""
        return [self.certain[index] for index in inputs if index in self.certain]

    def _mapping_for(self, difference: Difference, content: Content) -> dict[int, str]:
        """Return the mapping to which an unexpected effect adds its inputs, or an unused one."""
        if self._is_retry(content):
            return {} if difference.clean else self.retried
        if self._is_dead_letter(difference, content):
            return self.certain
        if self._states_failure(difference, content):  # without an error, it may reject a redelivery as a duplicate
            return self.certain if self._record.has_errors else self.possible
        return self.possible if self._may_record_error(difference, content) else {}

    def _is_retry(self, content: Content) -> bool:
        """Return whether the service consumes a record. Some frameworks consume their dead letters, to log them."""
        return content.place in self._record.consumed and not is_dead_letter_topic(content.place)

    def _is_dead_letter(self, difference: Difference, content: Content) -> bool:
        """Return whether an error has left an effect in a place where its input has none otherwise."""
        place, expectation = content.place, self._evidence.expectation
        if not _is_apart(difference):
            return False
        if not has_rows(place):
            return self._record.has_errors or is_dead_letter_topic(place)
        usual = {i for found, owner in expectation.caused if owner and found.place == place for i in owner.inputs}
        # The service deletes the rows of an outbox or of locks. A probe may show such a table too.
        is_kept = place != PROBE and place not in self._evidence.clean[0].consumed
        return self._record.has_errors and is_kept and usual.isdisjoint(expectation.ownership.mentioned(content))

    def _states_failure(self, difference: Difference, content: Content) -> bool:
        """Return whether an effect says that its input has failed. A row that only says `pending` is unfinished."""
        is_caused = self._record.has_errors or difference.shortage < 0
        return is_caused and any(map(_FAILURE.fullmatch, self._new_words(difference, content)))

    def _may_record_error(self, difference: Difference, content: Content) -> bool:
        """Return whether an effect may be a dead letter. A shared row that only lacks an input has no new words."""
        if _is_apart(difference):
            return self._record.has_errors or not has_rows(content.place)
        return self._record.has_errors and (not difference.cell.is_shared or bool(self._new_words(difference, content)))

    def _new_words(self, difference: Difference, content: Content) -> set[str]:
        """Return the words of an effect's values that neither its inputs nor the clean runs have."""
        cell, expectation, history = difference.cell, self._evidence.expectation, self._evidence.history
        usual = [*difference.clean, *(history.versions(cell) if history else ())]
        usual += (expectation.inputs[index] for index in expectation.ownership.mentioned(content))
        # A service does not choose the words of a Protobuf default, such as ERROR_UNSPECIFIED.
        known = words(value for effect in usual for path, value in effect.fields.items() if path not in effect.omitted)
        compared = expectation.compared(cell, content)
        return words(value for path, value in compared.items() if path not in content.omitted) - known


def _is_apart(difference: Difference) -> bool:
    """Return whether the unexpected effects of a cell are no versions of its clean ones."""
    return not difference.clean or (difference.cell.owner is None and difference.shortage < 0)
