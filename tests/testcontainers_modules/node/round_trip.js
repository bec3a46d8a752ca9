// Starts the image with Testcontainers for Node.js, and produces and consumes a record.
const assert = require("node:assert");
const { KafkaContainer } = require("@testcontainers/kafka");
const { Kafka, logLevel } = require("kafkajs");

async function roundTrip(name, definition) {
  const container = await definition.start();
  try {
    const brokers = [`${container.getHost()}:${container.getMappedPort(9093)}`];
    const kafka = new Kafka({ brokers, logLevel: logLevel.NOTHING });
    const producer = kafka.producer();
    await producer.connect();
    await producer.send({ topic: "orders", messages: [{ value: name }] });
    await producer.disconnect();
    const consumer = kafka.consumer({ groupId: "g" });
    await consumer.connect();
    await consumer.subscribe({ topic: "orders", fromBeginning: true });
    const value = await new Promise((resolve, reject) => {
      consumer.run({ eachMessage: async ({ message }) => resolve(message.value.toString()) }).catch(reject);
    });
    await consumer.disconnect();
    assert.strictEqual(value, name);
  } finally {
    await container.stop();
  }
  console.log("ok", name);
}

// podman 4 lists the image's unpublished port 9092 as a binding, and the module waits until every binding has a host port.
roundTrip("default", new KafkaContainer(process.argv[2]).withExposedPorts(9092));
