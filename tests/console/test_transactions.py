"""Tests finding and aborting open and hanging transactions in the console."""

from __future__ import annotations

import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.producer.transactional import TransactionalProducer
from blumfeld.client.producing import Message
from blumfeld.env.environment import Env
from blumfeld.testing import Cluster, Kafka, unique_name
from tests.cli.shell import commit
from tests.console.console_client import ConsoleClient
from tests.console.readers import reading

pytestmark = pytest.mark.slow


async def test_open_transaction_and_blocked_groups_are_shown_until_it_is_aborted(
    console_client: ConsoleClient, kafka: Kafka, kafka_group: str
) -> None:
    topic, name = kafka.topic(), unique_name("transaction <i>")
    kafka.produce(topic, "before")
    with kafka.transaction(name) as transaction:
        transaction.produce(topic, "open")
        kafka.produce(topic, "behind")
        commit(kafka.bootstrap_servers, kafka_group, topic, 1)

        listed = await console_client.get("/transactions")
        row = next(row for row in listed.rows() if row["transaction"] == name)
        assert (row["state"], row["partitions"], row["timeout"]) == ("Ongoing", "1", "1 min")
        assert row["open for"].endswith(" s")
        with reading(kafka.bootstrap_servers, kafka_group, topic):
            page = await console_client.until(
                f"/groups/group?id={kafka_group}", lambda page: page.rows("partitions")[0]["consumer"] == "ada"
            )
            assert page.rows("partitions")[0]["state"] == "blocked by an open transaction"
            why = page.soup.select_one("#why")
            assert f"blocked in {topic}-0 at offset 1: transaction {name} of producer" in why.get_text()
            assert (await console_client.get(why.select_one("a")["href"])).status == 200
        producers = await console_client.get(f"/topics/{topic}/producers")
        (row,) = (row for row in producers.rows() if row["transaction"] == name)
        assert row["transaction start offset"] == "1"

        link = next(a["href"] for a in producers.soup.select("td a") if a.get_text() == name)
        page = await console_client.get(link)
        assert not page.soup.select("main i")
        assert [(row["topic"], row["first offset"], row["blocked groups"]) for row in page.rows()] == [
            (topic, "1", kafka_group)
        ]
        assert page.command[1:4] == ["transactions", name, "--abort"]
        done = await console_client.send(page, "Abort")
        assert f"Aborted transaction {name}." in done.main
        kafka.wait_until(
            lambda: len(kafka.consume(topic, read_committed=True)) == 2, "read_committed consumers are unblocked"
        )
        page = await console_client.get(link)
        assert "has no open transaction" in page.main
        assert not page.soup.select("main form")
        transaction.commit = lambda: None  # its producer is fenced


async def test_hanging_transaction_is_found_and_aborted(console_client: ConsoleClient, kafka: Kafka) -> None:
    assert (
        "No hanging transactions"
        in (await console_client.send(await console_client.get("/transactions"), "Find hanging transactions")).main
    )
    with Cluster(config={"transaction.partition.verification.enable": False}) as cluster:
        client, topic = ClusterClient(Env.real(), cluster.bootstrap_servers), cluster.kafka.topic()
        careless = TransactionalProducer(client, "careless", old_protocol=True)
        await careless.begin()
        careless._added.add((topic, 0))  # skip AddPartitionsToTxn
        await careless.send(topic, [Message(b"hangs")], now_ms=1)
        await client.close()
        async with ConsoleClient(cluster.bootstrap_servers) as other:
            found = await other.send(await other.get("/transactions"), "Find hanging transactions")
            (link,) = (a["href"] for a in found.soup.select("td[data-title=producer] a"))
            page = await other.get(link)
            assert [(row["topic"], row["first offset"]) for row in page.rows()] == [(topic, "0")]
            assert not page.soup.select(".command")  # it would abort the producer's other partitions too
            assert "Aborted transaction" in (await other.send(page, "Abort")).main
            assert (
                "No hanging transactions"
                in (await other.send(await other.get("/transactions"), "Find hanging transactions")).main
            )
