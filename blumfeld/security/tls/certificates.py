"""Parse the subject, issuer, alternative names and validity period of an X.509 certificate.

Distinguished names use Java's format (RFC 2253, last component first) because principals and mapping rules depend on
it. Certificates are not verified here. Malformed input raises ValueError.
"""

from __future__ import annotations

from typing import NamedTuple

from blumfeld.security.tls.der import Element, children, elements, object_identifier

_KEYWORDS = {
    "2.5.4.3": "CN",
    "2.5.4.6": "C",
    "2.5.4.7": "L",
    "2.5.4.8": "ST",
    "2.5.4.9": "STREET",
    "2.5.4.10": "O",
    "2.5.4.11": "OU",
    "0.9.2342.19200300.100.1.1": "UID",
    "0.9.2342.19200300.100.1.25": "DC",
}
"""The attributes that have a short name in RFC 2253. Others are written as an OID with a hexadecimal value."""
_ENCODINGS = {
    0x0C: "utf-8",
    0x13: "ascii",
    0x14: "latin-1",
    0x16: "ascii",
    0x1B: "ascii",
    0x1C: "utf-32-be",
    0x1E: "utf-16-be",
}
_ESCAPED = ',=+<>#;"\\'
_ALTERNATIVE_NAMES = "2.5.29.17"
_VERSION, _EXTENSIONS, _UTC_TIME = 0xA0, 0xA3, 0x17
_DNS, _ADDRESS = 0x82, 0x87
_DAY_S = 86_400


class Certificate(NamedTuple):
    """The parsed fields of an X.509 certificate.

    Attributes:
        subject: The subject's distinguished name in Java's format.
        issuer: The issuer's distinguished name in Java's format.
        names: The DNS names and IP addresses among the subject alternative names.
        not_before: The start of the validity period in epoch seconds.
        not_after: The end of the validity period in epoch seconds.
    """

    subject: str
    issuer: str
    names: tuple[str, ...]
    not_before: int
    not_after: int


def read_certificate(data: bytes) -> Certificate:
    """Parse a DER-encoded certificate."""
    try:
        fields = children(children(data)[0].whole)
        if fields[0].tag == _VERSION:
            del fields[0]
        issuer, validity, subject = fields[2], children(fields[3].whole), fields[4]
        names: tuple[str, ...] = ()
        for field in fields[5:]:
            if field.tag == _EXTENSIONS:
                names = _alternative_names(field)
        return Certificate(
            distinguished_name(subject.whole),
            distinguished_name(issuer.whole),
            names,
            _seconds(validity[0]),
            _seconds(validity[1]),
        )
    except IndexError:
        raise ValueError("invalid certificate: a required field is missing") from None


def distinguished_name(data: bytes) -> str:
    """Format a DER-encoded Name as a string such as `CN=client,OU=Apps,O=Example`."""
    return ",".join("+".join(map(_attribute, elements(part.content))) for part in reversed(children(data)))


def _attribute(attribute: Element) -> str:
    kind, value = elements(attribute.content)
    identifier = object_identifier(kind.content)
    keyword, encoding = _KEYWORDS.get(identifier), _ENCODINGS.get(value.tag)
    if keyword is None or encoding is None:
        return f"{keyword or identifier}=#{value.whole.hex()}"
    text = value.content.decode(encoding, "replace")
    escaped = "".join(f"\\{c}" if c in _ESCAPED else "\\00" if c == "\0" else c for c in text)
    begins, ends = len(escaped) - len(escaped.lstrip(" \r")), len(escaped.rstrip(" \r"))
    inner = escaped[begins:ends]
    if not inner:
        return f"{keyword}={_all_escaped(escaped)}"
    return f"{keyword}={_all_escaped(escaped[:begins])}{inner}{_all_escaped(escaped[ends:])}"


def _all_escaped(spaces: str) -> str:
    return "".join(f"\\{space}" for space in spaces)


def _alternative_names(extensions: Element) -> tuple[str, ...]:
    for extension in children(children(extensions.whole)[0].whole):
        identifier, *_, value = elements(extension.content)
        if object_identifier(identifier.content) == _ALTERNATIVE_NAMES:
            return tuple(filter(None, map(_alternative_name, children(value.content))))
    return ()


def _alternative_name(name: Element) -> str:
    if name.tag == _DNS:
        return name.content.decode("latin-1")
    if name.tag == _ADDRESS:
        from ipaddress import ip_address

        return str(ip_address(name.content))
    return ""


def _seconds(time: Element) -> int:
    text = time.content.decode("latin-1")
    if time.tag == _UTC_TIME:
        text = ("19" if text[:2] >= "50" else "20") + text
    year, month, day, hour, minute, second = (int(text[:4]), *(int(text[at : at + 2]) for at in range(4, 14, 2)))
    return _days(year, month, day) * _DAY_S + hour * 3600 + minute * 60 + second


def _days(year: int, month: int, day: int) -> int:
    """Return the number of days from 1970-01-01 to the given date.

    The calculation treats March as the first month of the year, so that a leap day is the last day of its year.
    """
    if month < 3:
        year, month = year - 1, month + 12
    return 365 * year + year // 4 - year // 100 + year // 400 + (153 * month - 457) // 5 + day - 719_469


def format_date(seconds: int) -> str:
    """Format epoch seconds as a date such as `2026-12-23`."""
    days = seconds // _DAY_S + 719_468
    era, day_of_era = divmod(days, 146_097)
    year = (day_of_era - day_of_era // 1460 + day_of_era // 36_524 - day_of_era // 146_096) // 365
    day_of_year = day_of_era - (365 * year + year // 4 - year // 100)
    month = (5 * day_of_year + 2) // 153
    day = day_of_year - (153 * month + 2) // 5 + 1
    month += 3 if month < 10 else -9
    return f"{year + era * 400 + (month <= 2):04}-{month:02}-{day:02}"
