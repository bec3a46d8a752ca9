"""Tests how the items of loops are counted and reported."""

from types import SimpleNamespace

import pytest

from tests.plugins.loop_coverage import REPORT, WATCH_FUNCTION, LoopCoverage


@pytest.fixture
def module(tmp_path):
    (tmp_path / "storage").mkdir()
    return tmp_path / "storage" / "log.py"


def run(module, *inputs):
    coverage = LoopCoverage(module.parents[1])
    for items in inputs:
        exec(coverage.rewrite(str(module)), {WATCH_FUNCTION: coverage.watch, "items": items})
    return coverage


@pytest.mark.parametrize(
    ("source", "inputs", "expected"),
    [
        pytest.param("for item in items: pass", [], 0, id="not imported"),
        pytest.param("for item in items: pass", [""], 0, id="empty"),
        pytest.param("for item in items: pass", ["a", "b"], 1, id="one item twice"),
        pytest.param("for item in items: pass", ["abc", "a"], 2, id="longest run"),
        pytest.param("for item in items: break", ["ab"], 1, id="left early"),
        pytest.param("assert [item for item in items] == ['a', 'b']", ["ab", "ab"], 2, id="comprehension"),
        pytest.param("any(item for item in items)", ["ab"], 1, id="generator that is not used up"),
    ],
)
def test_a_loop_counts_the_items_of_its_longest_run(module, source, inputs, expected):
    module.write_text(source)
    assert run(module, *inputs).most_items() == {"storage/log.py:1: items": expected}


def test_the_report_lists_the_loops_that_no_worker_ran_with_two_items(module, tmp_path):
    module.write_text("for item in items: pass\nfor item in items[:1]: pass")
    main, printed = run(module), []
    for items in ("ab", "c"):
        worker = SimpleNamespace(workeroutput={})
        run(module, items).pytest_sessionfinish(SimpleNamespace(config=worker))
        main.pytest_testnodedown(worker)

    main.pytest_terminal_summary(SimpleNamespace(write_line=printed.append), SimpleNamespace(rootpath=tmp_path))

    assert printed == [f"1 of the core's 2 loops never ran with two items. {REPORT} lists them."]
    assert (tmp_path / REPORT).read_text() == "1 storage/log.py:2: items[:1]\n"
