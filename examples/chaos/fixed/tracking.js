// Publish a parcel's statuses. The idempotent producer retries each status before the next one is sent.
// Usage: node tracking.js BOOTSTRAP_SERVERS PARCEL STATUS...
const { Kafka, Partitioners } = require("kafkajs");

async function main(servers, parcel, ...statuses) {
  const kafka = new Kafka({ clientId: "tracking", brokers: servers.split(",") });
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner, idempotent: true });
  const send = (status) => producer.send({ topic: "parcels", messages: [{ key: parcel, value: status }] });
  await producer.connect();
  try {
    for (const status of statuses) await send(status);
  } finally {
    await producer.disconnect();
  }
}

main(...process.argv.slice(2));
