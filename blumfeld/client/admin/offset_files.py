"""Read and write a group's offsets in the CSV format of `kafka-consumer-groups.sh --export` and `--from-file`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import BinaryIO, Final

from blumfeld.config.properties import decode

MAX_BYTES: Final = 16 << 20


def format_offsets(offsets: Mapping[tuple[str, int], int]) -> str:
    """Return one line `TOPIC,PARTITION,OFFSET` for each partition. Topic names need no quotes."""
    return "".join(f"{topic},{partition},{offset}\n" for (topic, partition), offset in sorted(offsets.items()))


def read_offsets(file: BinaryIO, group_id: str) -> dict[tuple[str, int], int]:
    """Read the offsets for a group by (topic, partition). Raises ValueError.

    Kafka's export of several groups starts each line with the group ID. From such a file, only the lines of `group_id`
    are used.
    """
    if len(data := file.read(MAX_BYTES + 1)) > MAX_BYTES:
        raise ValueError(f"{file.name} is larger than {MAX_BYTES >> 20} MiB. Give a file that --export wrote.")
    groups: dict[str, dict[tuple[str, int], int]] = {}
    for number, line in enumerate(decode(data).removeprefix("\ufeff").splitlines(), 1):
        if not line.strip():
            continue
        found = re.fullmatch(r'(?:(.+),)? *("?)([\w.-]{1,249})\2, *([0-9]{1,9}), *([0-9]{1,19}) *', line[:40_000])
        if found is None or len(line) > 40_000:
            raise ValueError(f"{file.name}, line {number}: expected TOPIC,PARTITION,OFFSET, but found {line[:80]!r}")
        group = found[1] or group_id
        if found[1] and found[1].startswith('"'):
            group = group[1:-1].replace('""', '"')
        offsets = groups.setdefault(group, {})
        if offsets.setdefault((found[3], int(found[4])), int(found[5])) != int(found[5]):
            raise ValueError(f"{file.name}, line {number}: {found[3]}-{found[4]} has a second offset. Remove one.")
    if not groups:
        raise ValueError(f"{file.name} has no offsets. Give a file that --export wrote.")
    if len(groups) > 1 and group_id not in groups:
        raise ValueError(f"{file.name} has the offsets of several groups, but not of {group_id}. Keep only one group.")
    return groups.get(group_id) or next(iter(groups.values()))
