"""Removal of the `//` and `/* */` comments that Avro's Java library accepts in a schema."""

import re
from typing import Final

# An unterminated string or comment matches to the end of the text, which keeps the search linear.
_STRING_OR_COMMENT: Final = re.compile(r'"(?>[^"\\]++|\\.)*+"?|(//[^\r\n]*|/\*.*?\*/)|/\*.*', re.DOTALL)


def without_comments(text: str) -> str:
    """Replace each comment in a JSON text with spaces, so that the positions in error messages stay correct."""
    if "//" not in text and "/*" not in text:
        return text
    return _STRING_OR_COMMENT.sub(lambda match: re.sub(".", " ", match[1]) if match[1] else match[0], text)
