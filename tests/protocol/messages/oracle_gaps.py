"""Lists the message versions that no oracle covers."""

from __future__ import annotations

from tests.protocol.messages.catalogue import Versioned, all_versions
from tests.protocol.messages.oracles import KafkaPython, Kio


def gaps() -> list[Versioned]:
    oracles = (Kio(), KafkaPython())
    return [subject for subject in all_versions() if not any(oracle.has(subject) for oracle in oracles)]
