"""The progress rows of a crash test."""

from unittest.mock import MagicMock

from blumfeld.checks.crash import NotChecked, check


def test_a_warning_about_the_inputs_precedes_the_first_row(monkeypatch):
    screen = []

    def read_inputs(_):
        screen.append("Warning\n")
        return []

    def run(*_):
        screen.append("(the service runs) ")
        raise NotChecked("it has no effects")

    monkeypatch.setattr(check, "Run", run)
    monkeypatch.setattr(check.hints, "unreachable", lambda _: "")
    service = MagicMock(dependencies=None, redact=str)
    check.Check(service, {}, MagicMock(), read_inputs, [], [], [], screen.append, MagicMock()).run()
    warning, row = "".join(screen).splitlines()
    assert warning == "Warning"
    assert row.startswith(f"{'clean 1':<29} (the service runs) not checked")
