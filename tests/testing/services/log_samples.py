"""Log formats and captured output, and the entries that are found in a text.

The files in `logs/` hold the output of real libraries. Each section begins with `=== name:` and the entries that it
has: `line` for an error without a stack trace, `trace` for one whose cause is "no cents", and `doubt` for an entry
that gives only a note.
"""

import re
from io import BytesIO
from pathlib import Path

from blumfeld.testing.services.output import Output

CAPTURES = {
    f"{path.stem}-{name}": (kinds.split(), text)
    for path in sorted((Path(__file__).parent / "logs").glob("*.txt"))
    for name, kinds, text in re.findall(r"(?ms)^=== (\S+):(.*?)\n(.*?)(?=^=== |\Z)", path.read_text(encoding="utf-8"))
}
TIME = "2026-01-05T12:00:00.123Z"
HEADERS = [
    "{level} {message}",
    "{level}: {message}",
    "[{level}] {message}",
    "{level}:billing:{message}",
    "billing:{level}:{message}",
    "billing: {level}: {message}",
    "billing - {level} - {message}",
    "billing [{level}] {message}",
    "__main__ {level} {message}",
    "2026-01-05 12:00:00,123 billing {level} {message}",
    "2026-01-05 12:00:00 CET MainThread billing.py:12 {level} {message}",
    "2026-01-05 12:00:00|{level}|Billing|{message}",
    "2026-01-05 12:00:00,123 - uvicorn.error - {level} - {message}",
    "2026-01-05 12:00:00,123 - error - {level} - {message}",
    "2026-01-05 12:00:00,123 - ERROR_TOPIC - {level} - {message}",
    "1.767e+09\t{level}\tbilling\t{message}",
    "05-Jan-26 12:00:00 - {level} - {message}",
    "Mon Jan  5 12:00:00 2026 {level} {message}",
    "Jan  5 12:00:00 host billing[7]: {level} {message}",
    "12:00:00.123 [error-handler | producer-1] {level} o.a.k.Error -- {message}",
    "12:00:00 [trace=4bf9, span=] {level} {message}",
    "12:00:00 pid=7 tid=8 {level} {message}",
    "2026/01/05 12:00:00 {level} {message}",
    "[watermill] 2026/01/05 12:00:00.123 router.go:7: \tlevel={level} msg='{message}'",
    "   123 {level} {message}",
    TIME + " {level:>5} billing::orders: {message}",  # tracing
    "[" + TIME + " {level:<5} billing] {message}",  # env_logger
    "{level[0]}, [" + TIME + " #7] {level:>5} -- : {message}",  # Ruby
    "ts=" + TIME + " caller=main.go:7 msg='{message}' level={level}",
    '{{"message": "{message}", "severity": "{level}"}}',
    '{{"data": {{"level": "error"}}, "Level": "{level}", "text": "{message}"}}',
    "2026-01-05 12:00:00,123 [trace: 4bf92f35] {level} {message}",
    "[" + TIME + "] app.{level}: {message} [] []",
    'at={level} msg="{message}"',
]


def entries_of(text):
    entries = []
    Output(on_error=entries.append).read_from(BytesIO(text.encode()))
    return entries


def kind_of(entry):
    if entry.has_trace:
        return "trace"
    return "line" if entry.has_level else "doubt"
