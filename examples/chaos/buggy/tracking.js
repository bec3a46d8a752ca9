// Publish a parcel's statuses. Bug: a failed send goes to the back of the queue, and overwrites a later status.
// Usage: node tracking.js BOOTSTRAP_SERVERS PARCEL STATUS...
const { Kafka, Partitioners } = require("kafkajs");

async function main(servers, parcel, ...statuses) {
  const kafka = new Kafka({ clientId: "tracking", brokers: servers.split(",") });
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner, retry: { retries: 0 } });
  const send = (status) => producer.send({ topic: "parcels", messages: [{ key: parcel, value: status }] });
  await producer.connect();
  try {
    const queue = [...statuses];
    for (let failures = 0; queue.length > 0; ) {
      const status = queue.shift();
      await send(status).catch((error) => {
        if (++failures > 10) throw error;
        queue.push(status);
      });
    }
  } finally {
    await producer.disconnect();
  }
}

main(...process.argv.slice(2));
