"""The scenarios that mix odd records into the input."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.inputs import ODDITIES, Input, Oddity
from blumfeld.checks.crash.run import Run
from blumfeld.checks.crash.steps import REPEAT_CLEAN_RUN
from blumfeld.checks.crash.verdict.record import Fed
from blumfeld.checks.crash.waiting import Waiter, settle


def odd_input(waiter: Waiter, _: str | None, names: Sequence[str]) -> None:
    """Mix odd records, of the kinds in `names`, into each input topic."""
    run = waiter.run
    run.faults.add("error")
    for topic in run.baseline.topics:
        if run.fed:
            settle(run)
        run.feed_records(_with_odd_records(run, topic, [ODDITIES[name] for name in names]))
        run.ensure_started()
    waiter.finish(restarts=len(names) == 1)  # an exit is enough to try the records one by one
    if not any(delivery.partition[0] in run.baseline.topics for delivery in run.consumption.deliveries):
        raise NotChecked("the service did not fetch the odd record", advice=REPEAT_CLEAN_RUN)
    if unread := [fed for fed in run.records if fed.is_odd and not _was_fetched(run, fed)]:
        topic, number = unread[0].partition
        run.unexercised = (
            f"the service did not fetch the odd record in {topic}-{number}; "
            "give --input only topics and partitions that the service reads"
        )


def _was_fetched(run: Run, fed: Fed) -> bool:
    deliveries = run.consumption.deliveries
    return any(each.partition == fed.partition and each.start <= fed.offset < each.end for each in deliveries)


def _with_odd_records(run: Run, topic: str, oddities: Sequence[Oddity]) -> list[tuple[Input, int | None]]:
    """Return a topic's records, each with its position among the inputs, and excuse the inputs that may be affected."""
    inputs, indexes = run.baseline.inputs, run.baseline.inputs_of(topic)
    records: list[tuple[Input, int | None]] = [(inputs[index], index) for index in indexes]
    indexes = sorted({*indexes} & {*run.baseline.effectful}) or indexes
    partition = Counter(inputs[index].partition for index in indexes).most_common(1)[0][0]
    indexes = [index for index in indexes if inputs[index].partition == partition]
    # Each replaced input needs a later one, and they share a key if possible, so that few inputs are excused.
    key = inputs[indexes[0]].message.key
    replaceable = sorted(indexes[:-1], key=lambda index: inputs[index].message.key != key)
    suitable = [oddity for oddity in oddities if any(oddity.suits(item.message) for item, _ in records)]
    for number, oddity in enumerate(suitable):
        index = replaceable[0] if oddity.keeps_value and replaceable else indexes[0]
        base, message = inputs[index], oddity.apply(inputs[index].message)
        if oddity.keeps_value and message == base.message:
            continue  # the ordinary input is like that already
        source = f"{base.source} with {oddity.description}"
        odd = replace(base, source=source, message=message, content=run.broker.content_of(topic, message))
        positions = [index for _, index in records]
        if not oddity.keeps_value:  # an ordinary record follows each odd one, and shows that it was passed
            records.insert(positions.index(indexes[min(number, len(indexes) - 1)]), (odd, None))
        elif replaceable:
            records[positions.index(replaceable.pop(0))] = odd, index
        else:
            raise NotChecked(f"it needs more inputs with effects in one partition of {topic}")
        run.excused.update(i for i, item in enumerate(inputs) if i == index or item.refers_to(base))
    return records
