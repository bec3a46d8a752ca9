"""The replication of the metadata log with KRaft.

Safety rests on these rules:
- A replica votes for at most one candidate per epoch, and writes its vote to disk before it responds.
- A record is committed when a majority of the voters has flushed it and the leader has committed a record of its own
  epoch. Unlike in Kafka, the leader counts only the records that it has flushed itself.
- A controller flushes before each fetch, even as an observer, because the leader may already have made it a voter.
- A restarted replica never leads an epoch in which it was already leader or candidate, so an offset and an epoch always
  identify the same batch.
- The voter set changes by one replica at a time, and each change is committed before the next starts.

The startup checks only the tail of most segments that the latest snapshot covers, because an idle quorum retains a week
of no-op records. A leader verifies such a segment before it first sends records from it. If the segment is damaged, the
leader deletes the log below the snapshot, and the follower fetches that snapshot.

A snapshot is named `.checkpoint.part` while it is written, and `.checkpoint.fetched` between download and installation.
LeaderChange records must have version 0, because Kafka cannot read version 1.

`docs/reference/compatibility.md` lists the differences from Apache Kafka that an operator can observe. These concern
only the messages between replicas:

- An observer's fetch timeout expires. Kafka: the observer rejects pre-votes. Blumfeld: the observer grants them,
  because it may already be a voter.
- The leader responds that it does not lead. Kafka: the request is retried immediately. Blumfeld: the leader counts as
  resigned.
- EndQuorumEpoch arrives. Kafka: shortens the fetch timer. Blumfeld: also allows pre-votes, so that the successor is not
  rejected.
- A replica fetches while its earlier fetch still waits. Kafka: both wait. Blumfeld: the earlier one is completed,
  because it would block the connection.
"""
