// Commits a transaction with a new KafkaJS producer. Prints the type of the error, or null.
const { Kafka, logLevel } = require("kafkajs");
const { readFileSync } = require("fs");

async function commit({ broker, clientId, topic }) {
  const kafka = new Kafka({ brokers: [broker], clientId, logLevel: logLevel.NOTHING });
  const producer = kafka.producer({ transactionalId: topic, idempotent: true });
  await producer.connect();
  try {
    const transaction = await producer.transaction();
    await transaction.send({ topic, messages: [{ value: "hello" }] });
    await transaction.commit();
  } finally {
    await producer.disconnect();
  }
}

commit(JSON.parse(readFileSync(0, "utf-8"))).then(() => null, (error) => error.type).then((type) => {
  console.log(JSON.stringify(type));
});
