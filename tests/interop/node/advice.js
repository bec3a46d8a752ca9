// Runs the jobs of test_advice.py with KafkaJS. Each setting is source text such as `acks: -1 in send()`.
const { Kafka, Partitioners, logLevel } = require("kafkajs");
const { createInterface } = require("readline");

async function run({ servers, topic, client_id, keys, settings }) {
  const options = { producer: {}, send: {}, consumer: { maxWaitTimeInMs: 100 }, subscribe: {} };
  for (const setting of settings) {
    const [, source, method] = /^(.*) in (\w+)\(\)$/.exec(setting);
    Object.assign(options[method], new Function("Partitioners", `return { ${source} }`)(Partitioners));
  }
  const kafka = new Kafka({ brokers: [servers], clientId: client_id || undefined, logLevel: logLevel.NOTHING });
  const client = keys.length ? kafka.producer(options.producer) : kafka.consumer({ groupId: topic, ...options.consumer });
  await client.connect();
  try {
    if (keys.length) {
      await client.send({ topic, messages: keys.map((key) => ({ key, value: key })), ...options.send });
      return "written";
    }
    await client.subscribe({ topics: [topic], ...options.subscribe });
    return await new Promise((resolve, reject) => {
      client.run({ eachMessage: async ({ message }) => resolve(message.value.toString()) }).catch(reject);
    });
  } finally {
    await client.disconnect();
  }
}

createInterface({ input: process.stdin }).on("line", async (line) => {
  const results = JSON.parse(line).map((job) => run(job).catch((error) => `error: ${error}`));
  console.log(JSON.stringify(await Promise.all(results)));
});
