import json
from decimal import Decimal

import pytest

from blumfeld.client import exact_json


@pytest.mark.parametrize("text", ["0.1", "1.10", "1e20", "-0.0", "5e-324", "0.30000000000000004"])
def test_a_number_that_a_float_spells_is_a_float(text):
    assert repr(exact_json.loads(text)) == repr(json.loads(text))


@pytest.mark.parametrize("text", ["987654321098765.43", "99999999999999999999.99", "1E+400", "-1E-400"])
def test_other_numbers_keep_their_digits(text):
    document = f'{{"a": [{text}, "{text}", null, {text}]}}'
    assert exact_json.loads(document)["a"][0] == Decimal(text)
    assert exact_json.dumps(exact_json.loads(document)) == document


def test_the_options_of_json_apply():
    value = {"b": Decimal("1.50"), "a": [Decimal(2), b"x"]}
    assert exact_json.dumps(value, sort_keys=True, default=bytes.decode) == '{"a": [2, "x"], "b": 1.50}'
    with pytest.raises(TypeError, match="bytes"):
        exact_json.dumps(value)
    with pytest.raises(ValueError, match="Out of range"):
        exact_json.dumps(Decimal("NaN"), allow_nan=False)


def test_an_exponent_beyond_any_number_is_refused():
    with pytest.raises(ValueError, match="exponent"):
        exact_json.loads("1e" + "9" * 30)
