// Exceeds a quota with KafkaJS: sends three 80 kB records and prints the longest throttle time in seconds.
const { Kafka, logLevel } = require("kafkajs");
const { readFileSync } = require("fs");

async function main({ broker, clientId, topic }) {
  const told = [0];
  const logCreator = () => ({ log }) => {
    const throttled = /throttling in effect for (\d+)ms/.exec(log.message);
    if (throttled) told.push(throttled[1] / 1000);
  };
  const producer = new Kafka({ brokers: [broker], clientId, logLevel: logLevel.DEBUG, logCreator }).producer();
  await producer.connect();
  for (let sent = 0; sent < 3; sent++) await producer.send({ topic, messages: [{ value: Buffer.alloc(80_000) }] });
  await producer.disconnect();
  console.log(Math.max(...told));
}

main(JSON.parse(readFileSync(0, "utf-8")));
