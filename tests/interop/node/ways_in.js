// Runs KafkaJS with each authentication setup in the JSON array on standard input. Prints one entry per setup:
// the value produced in a transaction and consumed in a group, or the error.
const { Kafka, logLevel } = require("kafkajs");
const { readFileSync } = require("fs");

async function talk({ broker, authority, sasl, token, topic }) {
  if (token) sasl.oauthBearerProvider = async () => ({ value: token });
  const ssl = authority ? { ca: [readFileSync(authority, "utf-8")] } : false;
  const kafka = new Kafka({ brokers: [broker], ssl, sasl, logLevel: logLevel.NOTHING, retry: { retries: 3 } });
  const producer = kafka.producer({ transactionalId: topic, idempotent: true, maxInFlightRequests: 1 });
  await producer.connect();
  const transaction = await producer.transaction();
  await transaction.send({ topic, messages: [{ value: "hello" }] });
  await transaction.commit();
  await producer.disconnect();
  const consumer = kafka.consumer({ groupId: topic });
  await consumer.connect();
  await consumer.subscribe({ topics: [topic], fromBeginning: true });
  const value = await new Promise((came) => {
    consumer.run({ eachMessage: async ({ message }) => came(message.value.toString()) });
  });
  await consumer.disconnect();
  return value;
}

const told = (error) => `${error.name}: ${error.message}`;
Promise.all(JSON.parse(readFileSync(0, "utf-8")).map((way) => talk(way).catch(told))).then((answers) => {
  console.log(JSON.stringify(answers));
  process.exit(0);
});
