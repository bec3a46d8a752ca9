"""How each command ends after Ctrl-C and after SIGTERM.

`$silent` is the address of a server that never responds, and the default of `--bootstrap`. `$data` is a formatted data
directory. A row may end with its standard input: `<file`, `<terminal`, or by default `<pipe`.
"""

from __future__ import annotations

from signal import SIGINT, SIGTERM
from typing import NamedTuple


class Ending(NamedTuple):
    """Exit codes as `subprocess` reports them: a negative one means that the signal has ended the process."""

    after_ctrl_c: int
    after_sigterm: int
    message: str
    """What standard error shows after Ctrl-C."""

    def code(self, number: int) -> int:
        return self.after_ctrl_c if number == SIGINT else self.after_sigterm


WARNING = "Warning: the command was interrupted"
BY_SIGNAL = Ending(-SIGINT, -SIGTERM, WARNING)
USUAL_END = Ending(0, 0, "")
ABORTED = Ending(1, -SIGTERM, "Aborted!")
SHELL_CODES = Ending(130, 143, "")

IN_PROCESS = {
    BY_SIGNAL: """
        clone $silent
        clone $silent --save saved.json
        clone $silent --to $silent
        config --group g
        topics
        topics list
        topics create t
        topics alter t --partitions 2
        topics delete t
        topics purge t
        describe t
        produce t value
        produce t --key k --tombstone
        produce t <file
        consume t --from-start
        consume t --tail 1
        consume t --offset 1
        consume t --until 1h
        consume t --ranges 0:1-2
        consume t --no-follow
        consume t --count 1
        groups
        groups g --export
        groups g --delete
        transactions
        transactions x --abort
        brokers list
        brokers describe 1
        brokers alter 1 --config log.retention.ms=1
        reassign --wait
        decommission 1 --execute
        elect-leaders --all
        quorum
        features
        acls list
        acls add alice --topic t --producer
        acls remove alice --topic t
        users list
        users set alice --password secret
        users remove alice
        quotas list
        quotas set --user alice producer_byte_rate=1000
        quotas remove --user alice
        logs
        cub sr-ready 127.0.0.1 $port 60
        nc -z 127.0.0.1 $port
        zookeeper-server-start zookeeper.properties
        kafka-storage random-uuid
    """,
    USUAL_END: """
        consume t
        consume t --from-start --follow
        consume t --count 1 --follow
        consume t --group g
        consume t --group g --no-follow
    """,
    Ending(0, 0, WARNING): """
        produce t <pipe
        produce t <terminal
    """,
    Ending(0, -SIGTERM, ""): "logs --follow",
    Ending(1, 1, "Aborted!"): "schemas list",
    ABORTED: """
        down
        status
        config
        format --data new
        schemas list --registry http://$silent
        schemas show s --registry http://$silent
        schemas check s schema.avsc --registry http://$silent
        schemas register s schema.avsc --registry http://$silent
        schemas compatibility --registry http://$silent
        schemas delete s --registry http://$silent
        token alice --data $data
        fault add --control $silent
        fault list --control $silent
        fault remove --control $silent
        snapshot list --control $silent
        snapshot save --control $silent
        snapshot restore --control $silent
        clock show --control $silent
        clock freeze --control $silent
        clock advance 1 --control $silent
        clock resume --control $silent
        doctor
        health --set listeners=PLAINTEXT://$silent
        dump-log $data/1/__cluster_metadata-0
        recover copy --data $data
        recover quorum --data $data
        recover rejoin --data $data --node 1
        recover strays --data $data
        recover upgrade --data $data
        completion zsh
    """,
    Ending(130, -SIGTERM, WARNING): """
        kafka-topics --bootstrap-server $silent --delete --topic t
        kafka-configs --bootstrap-server $silent --describe --entity-type topics
        kafka-acls --bootstrap-server $silent --list
        kafka-acls --bootstrap-server $silent --remove --topic t
        kafka-consumer-groups --bootstrap-server $silent --list
        kafka-metadata-quorum --bootstrap-server $silent describe --status
        kafka-broker-api-versions --bootstrap-server $silent
        kafka-cluster cluster-id --bootstrap-server $silent
        kafka-get-offsets --bootstrap-server $silent
        kafka-console-producer --bootstrap-server $silent --topic t <file
        cub kafka-ready 1 60 -b $silent
    """,
    SHELL_CODES: """
        kafka-console-consumer --bootstrap-server $silent --topic t
        kafka-console-consumer --bootstrap-server $silent --topic t --group g
    """,
}
"""The rows whose signal arrives at the command's first wait for the network or for its output."""

DISK_WAITS = {
    "down": "blumfeld.cli.commands.down.select_cluster",
    "logs": "blumfeld.cli.commands.logs.list_clusters",
    "status": "blumfeld.cli.commands.status.list_clusters",
    "token": "pathlib.Path.read_text",
    "recover": "blumfeld.cli.commands.recover._locked",
}
"""The function in which a command waits for the disk. The signal arrives there."""

IN_SUBPROCESS = {
    USUAL_END: """
        up --port 0 --ready-file waiting
        console $silent --port 0
        registry $silent --port 0
        kafka-server-start server.properties
    """,
    SHELL_CODES: """
        run -- sh -c 'touch waiting; exec sleep 100'
        crash-test --input t=records.jsonl -- sh -c 'touch waiting; exec sleep 100'
    """,
    BY_SIGNAL: "topics delete t -b $silent",
}
"""The rows that need a process of their own. It waits once it has created `waiting`, connected or served a request."""

AT_EACH_REQUEST = (
    "topics create new-{} newer-{}",
    "topics purge old",
    "describe orders",
    "produce old a b",
    "consume notes --from-start",
    "groups",
    "groups reader --export",
    "groups billing-1 --reset --to-earliest --topic orders --execute",
    "transactions",
    "brokers",
    "quorum",
    "elect-leaders --all",
    "decommission 3 --replication-factor 2",
)
"""Commands of many steps, which are also interrupted at each of their requests. `{}` is the number of the request."""


def rows(table: dict[Ending, str]) -> dict[str, Ending]:
    return {line.strip(): ending for ending, lines in table.items() for line in lines.strip().splitlines()}
