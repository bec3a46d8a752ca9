"""`blumfeld crash-test`: run a service under faults, and compare its effects with those of clean runs.

Rules of the runs:
- Faults select a request by its content, such as the commit that passes the last input of a row. A later input could
  overwrite the damage.
- An output error lasts until the service stops. In `retry-output` and `reject-output`, no retry of that record succeeds
  in the same process. Its effect then comes from the restarted service, with the values of a first attempt.
- A fetch proves nothing, because clients prefetch. The last input with an effect in each partition is fed after the
  fault, so its effect shows that the redeliveries are done. A second fetch means only that an input *may* be repeated.
- Only runs that lack an effect wait (`waiting.py`). A service that waits for full batches is stopped as soon as it is
  idle, and is restarted with its full time if that was too early.
- Timeouts are skipped, not shortened. Members and transactions without a connection are expired at once, so a live
  client keeps its real settings. Fetches wait at most 100 ms.
- A dead letter must itself survive (`held_dead_letter.py`). If one excuses a loss, that run is repeated once with its
  topic held. Example: a service queues order 7 for `orders.dlq` and commits at once; it is killed, and order 7 is
  `lost`.
- Inputs that race are fed in order. `hold-output` first feeds only the partition in which an input without output
  follows one with output, because other partitions could block all workers. The others follow when the hold has fired.
- A pass needs evidence that the fault met the service's work. Without it, a note says "not exercised", why, and what to
  change. That note never changes the exit code, and neither does a *variant* of a run unless it has a finding.
"""

from collections.abc import Sequence


class NotChecked(Exception):
    """A run cannot say whether the service is correct.

    Args:
        applies: False if the scenario does not concern this service, so that `--strict` accepts it.
        output: The last lines that the service printed.
        advice: What to change, if the reason is that the fault met nothing.
    """

    def __init__(self, reason: str, *, applies: bool = True, output: Sequence[str] = (), advice: str = "") -> None:
        super().__init__(reason)
        self.applies, self.output, self.advice = applies, output, advice


class OriginalReached(Exception):
    """The service has reached the original database of `--postgres`. This ends the crash test with exit code 1."""
