"""A varying byte beside an ID accuses no correct service, and hides no missing or repeated record."""

import itertools

import pytest

from tests.checks.crash.verdict.models import ALL
from tests.checks.crash.verdict.twins import FORMATS, ORDERS, Twin

RESTART, REDELIVERY, LOSS = (ALL[:5], ALL[5:]), (ALL[:6], ALL[4:]), (ALL[:5], ALL[6:])
LOSS_AND_REDELIVERY = ALL[1:11], ALL[9:]
"""The first order is lost, and the tenth and eleventh are repeated."""
CLEAN_RUNS = 2


def twin(ids, where, byte, first_run, **options):
    """Return a service whose IDs touch `byte` from `first_run` on, and a control byte before."""
    calls = itertools.count()

    def noise(twin):
        edge = byte if next(calls) >= first_run * len(ORDERS) else b"\0"
        return edge + bytes(twin.chance.choices(range(0x80, 0xC0), k=4)) + b"\0" + edge

    orders = [order | {"id": ids.format(n)} for n, order in enumerate(ORDERS, 1)]
    return Twin(FORMATS["struct"], where, noise, orders=orders, **options)


@pytest.mark.quick_sample(one_in=40)
@pytest.mark.parametrize("ids", ["o-{}", "{}", "100{}"])
@pytest.mark.parametrize("where", ["value", "value without a key"])
@pytest.mark.parametrize("byte", [b"0", b"1", b"k"])
@pytest.mark.parametrize("first_run", [1, CLEAN_RUNS], ids=["in a clean run", "after the clean runs"])
def test_a_byte_that_extends_an_id_changes_no_result(ids, where, byte, first_run):
    service = twin(ids, where, byte, first_run)
    assert not service.failures(*RESTART)
    assert not service.failures(*REDELIVERY)
    assert service.failures(*LOSS) == {"lost"}

    service = twin(ids, where, byte, first_run, is_exactly_once=True)
    assert not service.failures(*RESTART)
    assert service.failures(*REDELIVERY) == {"duplicated"}


def test_a_repeat_of_another_input_hides_no_loss():
    service = twin("o-{}", "value without a key", b"\0", CLEAN_RUNS)
    assert service.failures(ALL[:5], [ALL[4], *ALL[6:]]) == {"lost"}


@pytest.mark.parametrize("ids", ["o-{}", "{}", "{}-eu"])
def test_a_repeat_of_a_longer_id_between_constant_bytes_hides_no_loss(ids):
    orders = [order | {"id": ids.format(n)} for n, order in enumerate(ORDERS, 1)]
    service = Twin(FORMATS["protobuf"], "value without a key", lambda twin: int(twin.now_s * 1000), orders=orders)
    assert service.failures(*LOSS_AND_REDELIVERY) == {"lost"}


@pytest.mark.parametrize("ids", ["A{:02}", "F1{:02}", "X{:02}"])
def test_a_short_id_after_a_timestamp_hides_no_loss(ids):
    orders = [order | {"id": ids.format(n)} for n, order in enumerate(ORDERS, 1)]
    service = Twin(FORMATS["struct"], "value without a key", lambda twin: int(twin.now_s * 1000), orders=orders)
    assert service.failures(*LOSS_AND_REDELIVERY) == {"lost"}


def test_a_trace_id_that_spells_a_short_id_hides_no_loss():
    orders = [order | {"id": f"A{n:02}"} for n, order in enumerate(ORDERS, 1)]

    def trace_id(twin):
        return f"7f{twin.chance.choice(['a01', 'ccc', 'ddd', 'eee'])}{twin.chance.randbytes(4).hex()}"

    service = Twin(FORMATS["protobuf"], "value without a key", trace_id, orders=orders)
    assert service.failures(*LOSS_AND_REDELIVERY) == {"lost"}


def test_a_trace_id_that_ends_with_the_following_id_hides_no_loss():
    orders = [order | {"id": str(n)} for n, order in enumerate(ORDERS, 1)]

    def trace_id(twin):
        return twin.chance.randbytes(4).hex() + ("c10" if twin.retries else "ccc")

    service = Twin(FORMATS["avro"], "value without a key", trace_id, orders=orders)
    assert service.failures(*LOSS_AND_REDELIVERY) == {"lost"}


def test_an_epoch_may_look_like_the_length_of_a_shorter_id():
    orders = [order | {"id": f"o-{n}"} for n, order in enumerate(ORDERS, 1)]
    service = Twin(FORMATS["struct"], "value without a key", lambda twin: twin.start + 1, orders=orders)
    assert not service.failures(*RESTART)
