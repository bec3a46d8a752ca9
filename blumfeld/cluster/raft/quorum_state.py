"""The `quorum-state` file, which stores a replica's epoch, vote and known leader.

The file is one line of JSON with `data_version` 0 (for kraft.version 0) or 1.

Invariant: a vote is on disk before the Vote response is sent. The driver enforces this.
"""

from __future__ import annotations

import json
from typing import Any, NamedTuple

from blumfeld.cluster.raft.core.voters import ReplicaKey
from blumfeld.protocol.primitives import ZERO_UUID, uuid_from_text, uuid_to_text

FILE_NAME = "quorum-state"


class CorruptQuorumStateError(Exception):
    """The quorum-state file is invalid or has an unknown version. Ignoring it could let the replica vote twice."""


class ElectionState(NamedTuple):
    """The durable election state of a replica: its epoch, the known leader and its vote."""

    epoch: int = 0
    leader_id: int | None = None
    voted: ReplicaKey | None = None


def encode(state: ElectionState, *, kraft_version: int, voter_ids: list[int]) -> bytes:
    """Encode an election state as the contents of the quorum-state file.

    The file's data_version is 0 for kraft.version 0, and 1 otherwise.
    """
    data: dict[str, Any]
    leader_id = -1 if state.leader_id is None else state.leader_id
    voted = state.voted or ReplicaKey(-1)
    if kraft_version == 0:
        data = {
            "clusterId": "",
            "leaderId": leader_id,
            "leaderEpoch": state.epoch,
            "votedId": voted.id,
            "appliedOffset": 0,
            "currentVoters": [{"voterId": voter_id} for voter_id in voter_ids],
            "data_version": 0,
        }
    else:
        data = {
            "leaderId": leader_id,
            "leaderEpoch": state.epoch,
            "votedId": voted.id,
            "votedDirectoryId": uuid_to_text(voted.directory_id),
            "data_version": 1,
        }
    return json.dumps(data, separators=(",", ":")).encode()


def decode(contents: bytes) -> ElectionState:
    """Decode the quorum-state file. Raises CorruptQuorumStateError."""
    try:
        data = json.loads(contents)
        version = data["data_version"]
        if version not in (0, 1):
            raise CorruptQuorumStateError(f"the quorum-state file has the unknown data_version {version}")
        epoch, leader_id, voted_id = (int(data[name]) for name in ("leaderEpoch", "leaderId", "votedId"))
        directory_id = uuid_from_text(data["votedDirectoryId"]) if version == 1 else ZERO_UUID
    except (ValueError, KeyError, TypeError) as error:
        raise CorruptQuorumStateError(f"the quorum-state file cannot be parsed: {contents[:200]!r}") from error
    return ElectionState(
        epoch=epoch,
        leader_id=None if leader_id < 0 else leader_id,
        voted=None if voted_id < 0 else ReplicaKey(voted_id, directory_id),
    )
