"""The lines of a service's output that a report shows."""

from blumfeld.checks.crash.output import LAST_LINES, ServiceOutput


def excerpt(*instances):
    output = ServiceOutput()
    for lines in instances:
        add = output.begin("[starts]")
        for line in lines:
            add(line)
    return output.excerpt()


def test_an_error_is_shown_although_a_long_shutdown_follows_it():
    shutdown = [f"INFO closing {n}" for n in range(100)]
    error = ["Caused by: java.lang.NullPointerException", "\tat Billing.handle"]
    assert excerpt(["INFO started", *error, *shutdown]) == [*error, "...", *shutdown[-LAST_LINES:]]


def test_the_first_and_the_latest_instance_are_shown_without_colours():
    assert excerpt(["\x1b[31mfailed\x1b[0m"], ["second"], ["third"]) == ["failed", "[starts]", "third"]
